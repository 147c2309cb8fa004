//! Tries the addresses of a host so that a silent one does not hold up the others, as in RFC 8305.

use std::time::Duration;

use futures_util::{StreamExt, stream::FuturesUnordered};

/// The usual time after which the next address is tried as well.
pub const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// Starts the next attempt after `delay` or a failure, and returns the first success. If all fail, returns the last
/// error, or `error` if there was no attempt.
pub async fn first_success<T, E>(
    mut attempts: impl Iterator<Item: Future<Output = Result<T, E>>>,
    delay: Duration,
    mut error: E,
) -> Result<T, E> {
    let mut running = FuturesUnordered::new();
    loop {
        running.extend(attempts.next());
        match tokio::time::timeout(delay, running.next()).await {
            Ok(Some(Ok(success))) => return Ok(success),
            Ok(Some(Err(failure))) => error = failure,
            Ok(None) => return Err(error),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    async fn race(attempts: &[(u64, Result<u8, u8>)]) -> (Result<u8, u8>, u128) {
        let began = Instant::now();
        let attempts = attempts.iter().map(async |(ms, result)| {
            sleep(Duration::from_millis(*ms)).await;
            *result
        });
        (first_success(attempts, NEXT_ADDRESS_DELAY, 0).await, began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn silence_costs_the_delay_and_a_failure_nothing() {
        assert_eq!(race(&[(4_000, Err(1)), (4_000, Err(2)), (10, Err(3)), (10, Ok(4))]).await, (Ok(4), 520));
        assert_eq!(race(&[(900, Ok(1)), (10, Err(2))]).await, (Ok(1), 900));
        assert_eq!(race(&[(10, Err(1)), (10, Err(2))]).await, (Err(2), 20));
        assert_eq!(race(&[]).await, (Err(0), 0));
    }
}
