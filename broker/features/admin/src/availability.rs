//! The cluster's status about segments that clients cannot use, and about replicas that share a node. Pure.

use std::collections::BTreeMap;

use geminga_proto::{admin::v1::Bookie, storage::v1::Broker};

/// The nodes that one finding names.
const NAMED_MAX: usize = 5;
const RUNBOOK: &str = "docs/runbooks/unavailable-segments.md";

/// Segments that clients cannot use.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Unavailable {
    pub segments: u64,
    cause: String,
    lacks_bookies: bool,
}

impl Unavailable {
    /// Those that brokers cannot load. While too few bookies are writable for a ledger, no segment takes messages.
    pub(crate) fn find(
        brokers: &[Broker],
        (writable, needed): (usize, usize),
        count_all: impl FnOnce() -> u64,
    ) -> Option<Self> {
        let failing = || brokers.iter().filter(|broker| broker.segments_unavailable > 0);
        let unloadable: u64 = failing().map(|broker| broker.segments_unavailable).sum();
        let mut causes = Vec::from_iter(failing().next().map(|it| it.unavailable_cause.clone()));
        let lacks_bookies = writable < needed;
        let segments = if lacks_bookies { count_all().max(unloadable) } else { unloadable };
        if lacks_bookies {
            causes.push(format!(
                "no segment takes messages, because too few bookies are writable ({writable} of {needed} needed)"
            ));
        }
        (segments > 0).then(|| Self { segments, cause: causes.join("; "), lacks_bookies })
    }

    /// The cause, and the next step.
    pub(crate) fn explain(&self, bookies: &[Bookie]) -> String {
        // A bookie that is being drained has data until its drain is proven.
        let is_down =
            |it: &&Bookie| !it.registered && !it.drain.as_ref().is_some_and(|drain| drain.proven);
        let down: Vec<&str> = bookies.iter().filter(is_down).map(|it| it.id.as_str()).collect();
        let is_any_read_only = bookies.iter().any(|it| it.registered && !it.writable);
        let step = if !down.is_empty() {
            let start =
                format!("start the bookies that are down, with their disks: {}", named(&down));
            if self.lacks_bookies {
                format!("{start}; if they run, check their connection to etcd")
            } else {
                start
            }
        } else if self.lacks_bookies && is_any_read_only {
            "free disk space, repair the disks or add bookies; `geminga bookie ls` shows their states"
                .to_owned()
        } else if self.lacks_bookies {
            // The bookies are listed after they were counted, so missing registrations may be back already.
            "check that enough bookies run, and their connection to etcd; `geminga bookie ls` shows which are registered or draining"
                .to_owned()
        } else {
            format!("read the brokers' logs, and check that they reach every bookie; see {RUNBOOK}")
        };
        format!("{}. Next: {step}", self.cause)
    }
}

/// The nodes of some bookies. A bookie without a node counts as a machine of its own.
#[derive(Debug)]
pub(crate) struct Nodes {
    pub count: usize,
    /// Each node with several bookies, as `NODE (BOOKIE, BOOKIE)`.
    pub shared: Vec<String>,
}

impl Nodes {
    /// Takes each bookie's id and node.
    pub(crate) fn of<'a>(bookies: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let mut nodes = BTreeMap::<&str, Vec<&str>>::new();
        for (id, node) in bookies {
            nodes.entry(node).or_default().push(id);
        }
        let unknown = nodes.remove("").map_or(0, |ids| ids.len());
        let shared = nodes.iter().filter(|(_, ids)| ids.len() > 1);
        let shared = shared.map(|(node, ids)| format!("{node} ({})", named(ids))).collect();
        Self { count: nodes.len() + unknown, shared }
    }

    /// Advice if ledgers have two replicas on a node, or new ones must have. `self` has the writable bookies.
    pub(crate) fn advice(&self, misplaced: u64, write_quorum: usize) -> Option<String> {
        let count = self.count;
        if count >= write_quorum {
            return (misplaced > 0).then(|| format!(
                "ledgers with two replicas on one node: {misplaced}; auto-recovery moves them apart after any under-replicated ledgers, unless it is paused; if it runs and their number does not fall, add a bookie on another node"
            ));
        }
        let shared: Vec<&str> = self.shared.iter().map(String::as_str).collect();
        let place = match shared.as_slice() {
            [] if misplaced == 0 => return None,
            [] => "a node".to_owned(),
            shared => format!("the node {}", named(shared)),
        };
        Some(format!(
            "replicas share {place}, whose loss can stop topics, and cannot be moved apart: {write_quorum} nodes need a writable bookie, and {count} have one; run a bookie on another node"
        ))
    }
}

/// The first few of these nodes, and the number of the others.
pub(crate) fn named(nodes: &[&str]) -> String {
    let (named, others) = nodes.split_at(nodes.len().min(NAMED_MAX));
    let more =
        if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    format!("{}{more}", named.join(", "))
}

#[cfg(test)]
mod tests {
    use geminga_proto::admin::v1::bookie::Drain;

    use super::*;

    fn broker(segments_unavailable: u64, cause: &str) -> Broker {
        Broker { segments_unavailable, unavailable_cause: cause.into(), ..Broker::default() }
    }

    #[test]
    fn the_brokers_reports_are_summed_and_every_bookie_that_may_have_the_data_is_named() {
        let brokers = [broker(0, ""), broker(2, "segment 1 of t: why"), broker(3, "another")];
        assert_eq!(Unavailable::find(&brokers[..1], (2, 2), || 9), None);
        let found = Unavailable::find(&brokers, (2, 2), || 9).expect("some");
        let bookie = |id: &str, registered, proven: Option<bool>| {
            let drain = proven.map(|proven| Drain { proven, ..Drain::default() });
            Bookie { id: id.into(), registered, drain, ..Bookie::default() }
        };
        let bookies = [
            bookie("up", true, None),
            bookie("drained", false, Some(true)),
            bookie("down", false, None),
            bookie("draining", false, Some(false)),
        ];
        assert_eq!(found.segments, 5);
        assert_eq!(
            found.explain(&bookies),
            "segment 1 of t: why. Next: start the bookies that are down, with their disks: down, draining"
        );
        assert!(found.explain(&bookies[..2]).ends_with(RUNBOOK));
    }

    #[test]
    fn with_too_few_writable_bookies_every_segment_is_unavailable() {
        let found = Unavailable::find(&[broker(0, "")], (1, 2), || 9).expect("some");
        let explained = found.explain(&[Bookie { registered: true, ..Bookie::default() }]);
        assert_eq!(found.segments, 9);
        assert!(explained.contains("(1 of 2 needed). Next: free disk space"), "{explained}");
        assert_eq!(Unavailable::find(&[], (0, 2), || 0), None);
    }

    #[test]
    fn missing_registrations_point_to_etcd_and_not_to_the_disks() {
        let found = Unavailable::find(&[], (0, 2), || 9).expect("some");
        let back = Bookie { registered: true, writable: true, ..Bookie::default() };
        for bookies in [vec![], vec![back.clone(), back], vec![Bookie::default()]] {
            let explained = found.explain(&bookies);
            assert!(explained.contains("connection to etcd"), "{explained}");
            assert!(!explained.contains("free disk space"), "{explained}");
        }
    }

    #[test]
    fn the_advice_says_whether_replicas_on_one_node_can_be_moved_apart() {
        let advice = |nodes: &[&str], misplaced| {
            let bookies = ["b0", "b1", "b2", "b3"].into_iter().zip(nodes.iter().copied());
            Nodes::of(bookies).advice(misplaced, 3).unwrap_or_default()
        };
        for nodes in [&["", "", ""][..], &["x", "x", "y", "z"], &["x", "y"]] {
            assert_eq!(advice(nodes, 0), "", "{nodes:?}");
        }
        assert!(advice(&["x", "x", "y", "z"], 7).contains("7; auto-recovery moves them"));
        assert!(advice(&["x", "y"], 7).contains("cannot be moved"));
        let crowded = advice(&["x", "x", "y"], 0);
        assert!(crowded.contains("x (b0, b1)") && crowded.contains("cannot be moved"), "{crowded}");
    }
}
