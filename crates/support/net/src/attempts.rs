//! Connection attempts to several IP addresses of one host, after RFC 8305 ("happy eyeballs").

use std::{net::IpAddr, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::sleep;

/// Time before the next address is tried while earlier attempts are still pending: the value that RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Maximum number of addresses to try. If none of them responds, the last attempt starts after almost 2 s, when most
/// callers have timed out.
const ATTEMPTS_MAX: usize = 8;

/// Calls `connect` for one address after the other and returns the first connection that is established.
///
/// The next attempt starts when one fails, or after 250 ms; the pending ones continue until the first succeeds. IPv4
/// and IPv6 addresses alternate, so that one family without a route does not use up the time.
///
/// # Errors
///
/// The error of the last attempt that failed, or `None` if there are no addresses.
pub async fn connect_first<T, E, F>(ips: Vec<IpAddr>, connect: impl Fn(IpAddr) -> F) -> Result<T, Option<E>>
where
    F: Future<Output = Result<T, E>>,
{
    let mut ips = alternate_families(ips).into_iter().take(ATTEMPTS_MAX);
    let mut pending = FuturesUnordered::new();
    let mut last_error = None;
    loop {
        pending.extend(ips.next().map(&connect));
        tokio::select! {
            biased;
            result = pending.next() => match result {
                Some(Ok(connection)) => return Ok(connection),
                Some(Err(error)) => last_error = Some(error),
                None => return Err(last_error),
            },
            () = sleep(ATTEMPT_DELAY), if ips.len() > 0 => {}
        }
    }
}

/// Orders addresses so that families alternate, starting with the family of the first address. Keeps the order of the
/// resolver within a family, which puts the best addresses first (RFC 6724).
fn alternate_families(ips: Vec<IpAddr>) -> Vec<IpAddr> {
    let mut v4 = 0;
    let mut v6 = 0;
    let ranked = ips.into_iter().map(|ip| {
        let rank = if ip.is_ipv4() { &mut v4 } else { &mut v6 };
        *rank += 1;
        (*rank, ip)
    });
    let mut ranked: Vec<(usize, IpAddr)> = ranked.collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, ip)| ip).collect()
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use parking_lot::Mutex;
    use tokio::time::Instant;

    use super::*;
    use Host::{Accepts, IsSilent, Refuses};

    /// How a host reacts to a connection attempt.
    #[derive(Clone, Copy)]
    enum Host {
        Accepts(Duration),
        Refuses,
        IsSilent,
    }

    /// Connects to hosts 10.0.0.0, 10.0.0.1 and so on. Returns the host that was reached, the addresses that were
    /// tried, and the time that it took.
    async fn run(hosts: &[Host]) -> (Result<usize, Option<usize>>, usize, Duration) {
        let started = Instant::now();
        let tried = Mutex::new(0);
        let ips = (0..hosts.len()).map(|host| IpAddr::from([10, 0, 0, u8::try_from(host).unwrap()]));
        let connected = connect_first(ips.collect(), |ip| {
            *tried.lock() += 1;
            let IpAddr::V4(v4) = ip else {
                panic!("all hosts have IPv4 addresses")
            };
            let number = usize::from(v4.octets()[3]);
            let host = hosts[number];
            async move {
                match host {
                    Accepts(after) => {
                        sleep(after).await;
                        Ok(number)
                    }
                    Refuses => Err(number),
                    IsSilent => pending().await,
                }
            }
        });
        let connected = tokio::time::timeout(Duration::from_secs(60), connected).await;
        let connected = connected.expect("one of the attempts ends");
        (connected, *tried.lock(), started.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn next_address_is_tried_after_250_ms_if_the_first_is_silent() {
        let at_once = Accepts(Duration::ZERO);
        assert_eq!(run(&[at_once, at_once]).await, (Ok(0), 1, Duration::ZERO));
        assert_eq!(run(&[IsSilent, at_once]).await, (Ok(1), 2, ATTEMPT_DELAY));
        assert_eq!(run(&[IsSilent, IsSilent, at_once]).await, (Ok(2), 3, ATTEMPT_DELAY * 2));
    }

    #[tokio::test(start_paused = true)]
    async fn next_address_is_tried_at_once_if_one_refuses() {
        let at_once = Accepts(Duration::ZERO);
        assert_eq!(run(&[Refuses, Refuses, at_once]).await, (Ok(2), 3, Duration::ZERO));
        assert_eq!(run(&[Refuses, Refuses]).await, (Err(Some(1)), 2, Duration::ZERO));
        assert_eq!(run(&[]).await, (Err(None), 0, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn earlier_attempt_continues_and_may_win() {
        let slow = Accepts(ATTEMPT_DELAY * 3 / 2);
        assert_eq!(run(&[slow, IsSilent]).await, (Ok(0), 2, ATTEMPT_DELAY * 3 / 2));
    }

    #[tokio::test(start_paused = true)]
    async fn number_of_attempts_is_limited() {
        let refusing = [Refuses; ATTEMPTS_MAX + 1];
        assert_eq!(run(&refusing).await.1, ATTEMPTS_MAX);
    }

    #[test]
    fn address_families_alternate_in_the_order_of_the_resolver() {
        let ips = |texts: &[&str]| -> Vec<IpAddr> { texts.iter().map(|text| text.parse().unwrap()).collect() };
        let found = ips(&["::1", "::2", "::3", "10.0.0.1", "10.0.0.2"]);
        assert_eq!(
            alternate_families(found),
            ips(&["::1", "10.0.0.1", "::2", "10.0.0.2", "::3"])
        );
    }
}
