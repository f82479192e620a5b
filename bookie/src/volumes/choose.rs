//! Chooses the directory of each disk among those that were found (D17). Pure.

use geminga_runtime::disk::SharedDisk;

use super::{
    Place,
    examine::{Candidate, Content},
};
use crate::cookie::{self, CookieError, Identity, Local};

/// The directory that serves as a disk.
#[derive(Clone, Debug)]
pub(super) struct Home {
    pub(super) place: Place,
    pub(super) directory: SharedDisk,
}

/// The newest incarnation that has served from any of these directories.
pub(super) fn newest_identity(candidates: &[Candidate]) -> Option<&Identity> {
    let known = candidates.iter().filter_map(|candidate| match &candidate.content {
        Ok(Content { local: Ok(Local::Known(identity)), .. }) => Some(identity),
        _ => None,
    });
    known.max_by_key(|identity| (identity.incarnation, identity.generation))
}

/// The error of a directory that is intact and in the wrong place. No disk is given up for such a mistake.
pub(super) fn misplaced(candidates: &[Candidate]) -> Option<CookieError> {
    let own = candidates.iter().filter(|candidate| candidate.place.substitute_for.is_none());
    cookie::first_misplaced(own.filter_map(|own| Some(&own.content.as_ref().ok()?.local)))
}

/// The incarnation's directory with the highest epoch for this disk, or the reason why there is none.
///
/// # Errors
/// Two directories have that epoch. Either may be an incomplete copy of the other.
pub(super) fn choose(
    candidates: &[Candidate],
    disk: usize,
    identity: &Identity,
    epoch_min: u64,
) -> Result<Result<Home, String>, CookieError> {
    let mut fitting: Vec<(Place, &Content)> = Vec::new();
    let mut why = String::new();
    for Candidate { place, content } in candidates.iter().filter(|found| found.place.disk() == disk)
    {
        let is_own = place.substitute_for.is_none();
        match fits(content, identity, epoch_min.max(u64::from(!is_own))) {
            Ok(content) => fitting.push((*place, content)),
            Err(reason) if is_own && why.is_empty() => why = reason,
            Err(reason) if !is_own && content.is_err() => why = reason,
            Err(_) => {}
        }
    }
    fitting.sort_by_key(|(_, content)| content.epoch);
    match &fitting[..] {
        [] => Ok(Err(why)),
        [.., (_, other), (_, newest)] if other.epoch == newest.epoch => {
            Err(CookieError::TwoDirectories { disk })
        }
        [.., (place, newest)] => {
            Ok(Ok(Home { place: *place, directory: newest.directory.clone() }))
        }
    }
}

fn fits<'a>(
    content: &'a std::io::Result<Content>,
    identity: &Identity,
    epoch_min: u64,
) -> Result<&'a Content, String> {
    let content = content.as_ref().map_err(ToString::to_string)?;
    match &content.local {
        Err(error) => Err(error.to_string()),
        Ok(local) if local.uuid().is_some_and(|uuid| uuid != identity.uuid) => {
            Err("it belongs to another incarnation".to_owned())
        }
        _ if content.epoch < epoch_min => Err(cookie::GIVEN_UP.to_owned()),
        Ok(Local::Empty) => Err(cookie::EMPTY.to_owned()),
        Ok(_) => Ok(content),
    }
}
