//! Waits that do not depend on the machine's speed.

use std::time::Duration;

use tokio::{task::yield_now, time};

/// Each turn runs the ready tasks and polls the sockets. A frame takes a few from one side to the other.
const TURNS_PER_MS: u32 = 16;

/// Runs `step` on a clock that counts turns of the runtime. Client and server share the test's thread, so both have done their work
/// before a timeout in `step` ends. A clock that is only paused would jump ahead while frames are in a socket.
pub(crate) async fn in_paused_time<T>(step: impl Future<Output = T>) -> T {
    let tick = async {
        loop {
            for _ in 0..TURNS_PER_MS {
                yield_now().await;
            }
            time::advance(Duration::from_millis(1)).await;
        }
    };
    time::pause();
    let output = tokio::select! {
        output = step => output,
        never = tick => never,
    };
    time::resume();
    output
}

/// A timeout in paused time.
pub(crate) async fn within_ms<T>(
    ms: u64,
    step: impl Future<Output = T>,
) -> Result<T, time::error::Elapsed> {
    in_paused_time(async { time::timeout(Duration::from_millis(ms), step).await }).await
}

/// Lets the client handle what the server has sent, which no test sees otherwise.
pub(crate) async fn turn() {
    let _elapsed = within_ms(5, std::future::pending::<()>()).await;
}
