//! Judges the cookies of all disks together: a bookie serves only with a directory for each (D14). Pure.

use crate::cookie::{CookieError, Local};

/// The state of a bookie's directories as a whole.
pub(super) fn combine(disks: &[Result<Local, CookieError>]) -> Result<Local, CookieError> {
    if let [only] = disks {
        return only.clone();
    }
    let is_misplaced =
        |disk: &&Result<Local, CookieError>| matches!(disk, Err(error) if error.is_misplaced());
    if let Some(misplaced) = disks.iter().find(is_misplaced) {
        return misplaced.clone();
    }
    let first = disks.iter().find_map(uuid);
    let Some(disk) = disks.iter().position(|disk| first.is_none() || uuid(disk) != first) else {
        // The first disk is the first to join a generation.
        let unfinished = disks.iter().find(|disk| matches!(disk, Ok(Local::Unfinished(_))));
        return unfinished.unwrap_or(&disks[0]).clone();
    };
    // The store learns of an incarnation only after all its disks are formatted.
    if disks.iter().all(|disk| matches!(disk, Ok(Local::Empty | Local::Unfinished(_)))) {
        return Ok(Local::Empty);
    }
    let why = match &disks[disk] {
        Ok(Local::Empty) => "it is empty, and another disk has data".to_owned(),
        Ok(_) => "it belongs to another incarnation than disk 0".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(CookieError::DiskLost { disk, why })
}

fn uuid(disk: &Result<Local, CookieError>) -> Option<[u8; 16]> {
    match disk {
        Ok(Local::Known(identity) | Local::Unfinished(identity)) => Some(identity.uuid),
        Ok(Local::Empty) | Err(_) => None,
    }
}
