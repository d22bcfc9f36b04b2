//! The clock and the socket options that differ between systems. `linux` and `portable` have the same items; the feature
//! `portable` selects the latter on Linux too.

#[cfg(target_os = "linux")]
#[cfg_attr(feature = "portable", allow(dead_code, reason = "the twin is in use"))]
mod linux;
#[cfg_attr(
    all(target_os = "linux", not(feature = "portable")),
    allow(dead_code, reason = "the twin is in use")
)]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(crate) use self::linux::*;
#[cfg(not(all(target_os = "linux", not(feature = "portable"))))]
pub(crate) use self::portable::*;

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use rustix::time::clock_gettime;
    use socket2::SockRef;

    macro_rules! contract {
        ($twin:ident) => {
            mod $twin {
                use super::*;
                use crate::platform::$twin as twin;

                #[test]
                fn the_clock_advances() {
                    let before = clock_gettime(twin::LEASE_CLOCK);
                    std::thread::sleep(Duration::from_millis(2));
                    assert!(clock_gettime(twin::LEASE_CLOCK) > before);
                }

                #[test]
                fn a_connection_takes_a_timeout_for_unacknowledged_data() {
                    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
                    let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
                    let timeout = Duration::from_millis(1500);
                    twin::set_unacknowledged_timeout(&SockRef::from(&stream), timeout).unwrap();
                }
            }
        };
    }

    #[cfg(target_os = "linux")]
    contract!(linux);
    contract!(portable);
}
