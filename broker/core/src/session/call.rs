//! The steps that all administrative calls share: authorize, wait for the tenant's turn, work within the deadline, audit, count.

use futures::future::BoxFuture;
use geminga_proto::reason::Reason;
use tokio::time::timeout;

use super::Session;
use crate::{
    auth::{Authorized, Change},
    context::SharedContext,
    errors::Refusal,
    limits::{Pool, Tenant},
    listener::Connection,
};

/// The pending result of a call outside the message path. It is boxed, so that only the core compiles its code.
pub type Call<'a, T> = BoxFuture<'a, Result<T, Refusal>>;

/// Defines methods of [`Session`] that pass an RPC of the admin API through [`Session::call`] to the function after `=`. That gets
/// the context and the request, and under `with caller` the caller's connection between them.
macro_rules! admin_calls {
    (with caller: $($name:ident($request:ty) -> $response:ty = $work:path;)*) => {
        $(pub fn $name(&self, request: $request) -> Call<'_, $response> {
            self.call_with(request, |shared, caller, request| async move {
                $work(&shared, &caller, request).await
            })
        })*
    };
    ($($name:ident($request:ty) -> $response:ty = $work:path;)*) => {
        $(pub fn $name(&self, request: $request) -> Call<'_, $response> {
            self.call(request, |shared, request| async move { $work(&shared, request).await })
        })*
    };
}
pub(super) use admin_calls;

/// A call that has passed authorization.
struct Admitted<'a> {
    change: Change<'a>,
    tenant: Tenant,
    pool: Pool,
}

impl Session {
    /// Runs `work` if the caller may do what `request` says.
    pub(crate) fn administer<'a, T: Send + 'a>(
        &'a self,
        request: &impl Authorized,
        work: impl Future<Output = Result<T, Refusal>> + Send + 'a,
    ) -> Call<'a, T> {
        self.run(self.admit_call(&self.connection.for_request(), request), Box::pin(work))
    }

    /// As [`Self::administer`], for work that takes the request.
    pub(super) fn call<'a, R: Authorized, T: Send + 'a, F>(
        &'a self,
        request: R,
        work: impl FnOnce(SharedContext, R) -> F,
    ) -> Call<'a, T>
    where
        F: Future<Output = Result<T, Refusal>> + Send + 'a,
    {
        self.call_with(request, |shared, _, request| work(shared, request))
    }

    /// As [`Self::call`], for work that needs its caller.
    pub(super) fn call_with<'a, R: Authorized, T: Send + 'a, F>(
        &'a self,
        request: R,
        work: impl FnOnce(SharedContext, Connection, R) -> F,
    ) -> Call<'a, T>
    where
        F: Future<Output = Result<T, Refusal>> + Send + 'a,
    {
        let connection = self.connection.for_request();
        let admitted = self.admit_call(&connection, &request);
        self.run(admitted, Box::pin(work(self.shared.clone(), connection, request)))
    }

    fn admit_call(
        &self,
        connection: &Connection,
        request: &dyn Authorized,
    ) -> Result<Admitted<'_>, Refusal> {
        self.shared.admit(connection, request)?;
        Ok(Admitted {
            change: self.shared.authorizer.change(connection.pass(), request),
            tenant: connection.tenant(),
            pool: if request.is_change() { Pool::Changes } else { Pool::Calls },
        })
    }

    fn run<'a, T: Send + 'a>(
        &'a self,
        admitted: Result<Admitted<'a>, Refusal>,
        work: Call<'a, T>,
    ) -> Call<'a, T> {
        Box::pin(async move {
            let mut output = None;
            let work = Box::pin(async {
                output = Some(work.await?);
                Ok(())
            });
            self.run_admitted(admitted, work).await?;
            Ok(output.expect("the work has succeeded"))
        })
    }

    /// The part of [`Self::run`] that does not depend on the type of the result.
    fn run_admitted<'a>(
        &'a self,
        admitted: Result<Admitted<'a>, Refusal>,
        work: Call<'a, ()>,
    ) -> Call<'a, ()> {
        Box::pin(async move {
            let Admitted { change, tenant, pool } = self.counted(admitted)?;
            let in_turn = async {
                let _turn = tenant.take(pool, 1).await;
                work.await
            };
            let result = timeout(self.config().limits.unary_deadline, in_turn).await;
            self.counted(change.ended(result.unwrap_or_else(|_| Err(too_late()))).await)
        })
    }

    /// Counts the result if it is a refusal.
    pub(crate) fn counted<T>(&self, result: Result<T, Refusal>) -> Result<T, Refusal> {
        result.inspect_err(|refusal| self.shared.count_refusal(refusal))
    }
}

/// A step that the deadline cuts off can be repeated: the next call finishes what is half done (C6).
pub(super) fn too_late() -> Refusal {
    Refusal::new(Reason::DeadlineExceeded, "the call timed out; it is safe to retry")
}
