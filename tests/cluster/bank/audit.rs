//! Transfers, their entries in the books, and the checks at every read. Pure.
//!
//! Segments show a commit at different moments, so a debit may be read long before its credit. Balances therefore count a transfer
//! once both of its entries are read.

use std::collections::{BTreeMap, BTreeSet};

use geminga_client::{Message, MessageId};

const ACCOUNTS: u64 = 16;
const OPENING_BALANCE: i64 = 1_000_000;

/// The debit and the credit of a transfer: each an account and a change of its balance.
fn changes(transfer: u64) -> [(u64, i64); 2] {
    let (from, amount) = (transfer * 7 % ACCOUNTS, (transfer % 97 + 1).cast_signed());
    [(from, -amount), ((from + 1 + transfer % (ACCOUNTS - 1)) % ACCOUNTS, amount)]
}

/// A debit or a credit.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
struct Entry {
    transfer: u64,
    account: u64,
    change: i64,
    txn: String,
    /// A number for the topic and segment of its command, if that came by an ordered subscription.
    ordered_by: Option<u32>,
    /// Its worker aborts on purpose.
    is_doomed: bool,
}

/// The two messages of a transfer.
pub(super) fn entries(
    transfer: u64,
    txn: &str,
    ordered_by: Option<u32>,
    is_doomed: bool,
) -> [Message; 2] {
    changes(transfer).map(|(account, change)| {
        let entry = Entry { transfer, account, change, txn: txn.to_owned(), ordered_by, is_doomed };
        Message::new(serde_json::to_vec(&entry).expect("JSON")).with_key(account.to_string())
    })
}

/// The books as one reader or consumer has seen them.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Audit {
    balances: [i64; ACCOUNTS as usize],
    /// The transaction of each transfer of which an entry was read.
    pub(super) transactions: BTreeMap<u64, String>,
    /// The account and change of each transfer of which only one entry was read.
    halves: BTreeMap<u64, (u64, i64)>,
    seen: BTreeSet<(u32, u64)>,
    /// By the segments of entry and command: the last transfer.
    last: BTreeMap<(u32, u32), u64>,
    /// It reads in order, and nothing twice. A shared subscription does neither.
    is_reader: bool,
}

impl Audit {
    pub(super) fn new(is_reader: bool) -> Self {
        Self {
            balances: [OPENING_BALANCE; _],
            transactions: BTreeMap::new(),
            halves: BTreeMap::new(),
            seen: BTreeSet::new(),
            last: BTreeMap::new(),
            is_reader,
        }
    }

    /// The number of transfers with both entries.
    pub(super) fn complete(&self) -> u64 {
        (self.transactions.len() - self.halves.len()) as u64
    }

    /// The first transfer that lacks an entry.
    pub(super) fn first_incomplete(&self) -> u64 {
        let is_complete =
            |&(found, due): &(&u64, u64)| *found == due && !self.halves.contains_key(found);
        self.transactions.keys().zip(0..).take_while(is_complete).count() as u64
    }

    /// Checks one committed read. `ordered` is the number of transfers that were ordered so far.
    pub(super) fn read(&mut self, id: MessageId, value: &[u8], ordered: u64) {
        let entry: Entry = serde_json::from_slice(value).expect("an entry");
        let Entry { transfer, account, change, .. } = entry;
        if !self.seen.insert((id.segment, id.offset)) {
            assert!(!self.is_reader, "{id} is read twice");
            return;
        }
        assert!(!entry.is_doomed, "{id} was aborted: {entry:?}");
        assert!(transfer < ordered && changes(transfer).contains(&(account, change)), "{entry:?}");
        if let Some(input) = entry.ordered_by.filter(|_| self.is_reader) {
            let before = self.last.insert((id.segment, input), transfer);
            assert!(before <= Some(transfer), "{entry:?} is committed after transfer {before:?}");
        }
        let Some(first_txn) = self.transactions.insert(transfer, entry.txn.clone()) else {
            self.halves.insert(transfer, (account, change));
            return;
        };
        assert_eq!(first_txn, entry.txn, "transfer {transfer} is committed twice");
        let first = self.halves.remove(&transfer).expect("a transfer has only two entries");
        for (account, change) in [first, (account, change)] {
            self.balances[account as usize] += change;
        }
        let total = OPENING_BALANCE * ACCOUNTS.cast_signed();
        assert_eq!(self.balances.iter().sum::<i64>(), total, "after {entry:?}");
    }

    /// Checks that the books have exactly these transfers.
    pub(super) fn close(&self, ordered: u64) {
        let mut expected = [OPENING_BALANCE; ACCOUNTS as usize];
        for (account, change) in (0..ordered).flat_map(changes) {
            expected[account as usize] += change;
        }
        assert_eq!((self.complete(), self.halves.len(), self.balances), (ordered, 0, expected));
    }
}
