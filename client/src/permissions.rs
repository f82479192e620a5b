//! The full permission model, with every role and scope.
//!
//! Its enums grow from release to release, so give each `match` a `_` arm. The roles and scopes of [`crate::access`] are fixed.

use std::{rc::Rc, sync::Arc};

pub use geminga_proto::access::*;

/// Converts to this module's `T`, so that [`crate::Admin`] also accepts the types of [`crate::access`].
pub trait ToFull<T> {
    /// The same value in the full model.
    fn to_full(&self) -> T;
}

impl ToFull<Grant> for Grant {
    fn to_full(&self) -> Grant {
        self.clone()
    }
}

impl ToFull<Scope> for Scope {
    fn to_full(&self) -> Scope {
        self.clone()
    }
}

// A generic parameter gets no deref coercion.
macro_rules! through {
    ($($pointer:ty),*) => {$(
        impl<T, U: ToFull<T>> ToFull<T> for $pointer {
            fn to_full(&self) -> T {
                U::to_full(self)
            }
        }
    )*};
}

through!(&U, &mut U, Box<U>, Rc<U>, Arc<U>);
