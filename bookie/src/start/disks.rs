//! Judges the cookies of all disks together: a bookie serves only with a directory for each (D14). Pure.

use crate::cookie::{self, CookieError, Local};

/// The state of a bookie's directories as a whole.
pub(super) fn combine(disks: &[Result<Local, CookieError>]) -> Result<Local, CookieError> {
    if let [only] = disks {
        return only.clone();
    }
    if let Some(error) = cookie::first_misplaced(disks) {
        return Err(error);
    }
    let uuid = |disk: &Result<Local, CookieError>| disk.as_ref().ok()?.uuid();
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
        Ok(Local::Empty) => cookie::EMPTY.to_owned(),
        Ok(_) => "it belongs to another incarnation than disk 0".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(CookieError::DiskLost { disk, why })
}
