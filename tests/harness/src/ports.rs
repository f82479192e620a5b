//! Free ports of this machine.

use std::{
    net::{TcpListener, UdpSocket},
    sync::Mutex,
};

use geminga_runtime::random::Random;

/// A UDP socket on each chosen port. It reserves the number against this and every other test process, also while the port's TCP
/// server has not started yet or is being restarted.
static RESERVED: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Below the ports that the kernel gives to outgoing connections, which could take one between its choice and its use, and above
/// those of the console's tests (from 12,000) and the examples' (from 10,000).
pub(crate) const FIRST: u16 = 20_000;
pub(crate) const COUNT: u16 = 10_000;

/// Reservations that a process keeps; the oldest end first. Well below the usual limit of 1,024 open files.
const RESERVED_MAX: usize = 400;

/// A free TCP port that no test has chosen recently.
pub fn free() -> u16 {
    let random = Random::from_os();
    let mut reserved = RESERVED.lock().expect("nobody panics with it");
    loop {
        let port = FIRST + u16::try_from(random.below(u64::from(COUNT))).expect("below a u16");
        if let Ok(reservation) = UdpSocket::bind(("127.0.0.1", port))
            && TcpListener::bind(("127.0.0.1", port)).is_ok()
        {
            if reserved.len() == RESERVED_MAX {
                reserved.remove(0);
            }
            reserved.push(reservation);
            return port;
        }
    }
}
