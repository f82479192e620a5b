//! The patterns of `LIKE` and `MATCHES`, as bit-parallel automata (shift-and).
//!
//! A pattern is a row of steps that each take one byte. State `n` means that the first `n` steps have matched, and all states
//! advance at once, 64 to a machine word. So a value is read once, without recursion or backtracking: neither a pattern nor a
//! header can make a match take quadratic time.
//!
//! For `MATCHES` every word ends with a dot, in the pattern and in the value. The empty text has no word, as in AMQP.

/// A pattern is shorter than this.
pub(super) const BYTES_MAX: usize = 4_096;
const LANE_STATES: usize = u64::BITS as usize;
/// A pattern has at most one step more than bytes.
const LANES_MAX: usize = BYTES_MAX / LANE_STATES + 1;
const DOT: u8 = b'.';

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Pattern {
    lanes: Vec<Lane>,
    /// The number of steps, which is also the state that accepts.
    steps: usize,
    is_of_words: bool,
}

/// Sets of 64 states.
#[derive(Clone, Debug, Default, PartialEq)]
struct Lane {
    /// By the high and the low four bits of a byte: the states that it leads to. Both must agree.
    high: [u64; 16],
    low: [u64; 16],
    /// At `%` or `#`: once reached, these return after every later byte, or after every later word.
    many: u64,
    /// At `_` or `*`: these stay for the rest of a character, or of a word.
    one: u64,
}

impl Pattern {
    /// `%` is any text and `_` one character. `None` if the pattern ends with its escape character.
    pub(super) fn like(text: &str, escape: Option<char>) -> Option<Self> {
        let (mut pattern, mut letters) = (Self::new(false), text.chars());
        while let Some(letter) = letters.next() {
            match letter {
                _ if Some(letter) == escape => {
                    pattern.push_text(letters.next()?.encode_utf8(&mut [0; 4]));
                }
                '%' => pattern.allow_many(),
                '_' => {
                    pattern.push_step((0..=u8::MAX).filter(|byte| !continues_character(*byte)));
                    pattern.allow_one();
                }
                _ => pattern.push_text(letter.encode_utf8(&mut [0; 4])),
            }
        }
        Some(pattern)
    }

    /// This text, with or without any other before and after it.
    pub(super) fn around(any_before: bool, text: &str, any_after: bool) -> Self {
        let mut pattern = Self::new(false);
        if any_before {
            pattern.allow_many();
        }
        pattern.push_text(text);
        if any_after {
            pattern.allow_many();
        }
        pattern
    }

    /// Words between dots, of which `*` is any one word and `#` any number of them.
    pub(super) fn words(text: &str) -> Self {
        let mut pattern = Self::new(true);
        for word in text.split('.').filter(|_| !text.is_empty()) {
            match word {
                "#" => {
                    pattern.allow_many();
                    continue;
                }
                "*" => pattern.allow_one(),
                _ => pattern.push_text(word),
            }
            pattern.push_text(".");
        }
        pattern
    }

    /// Whether the pattern matches the whole value.
    pub(super) fn matches(&self, value: &[u8]) -> bool {
        // For each lane: the states that hold now, and those of `many` that have ever held.
        let mut states = [(0u64, 0u64); LANES_MAX];
        states[0].0 = 1;
        let last_dot = (self.is_of_words && !value.is_empty()).then_some(DOT);
        for byte in value.iter().copied().chain(last_dot) {
            let (resumes_many, continues_one) = match self.is_of_words {
                true => (byte == DOT, byte != DOT),
                false => (true, continues_character(byte)),
            };
            let (mut carry, mut alive) = (0, 0);
            for (lane, (now, reached)) in self.lanes.iter().zip(&mut states) {
                *reached |= *now & lane.many;
                let takes = lane.high[usize::from(byte >> 4)] & lane.low[usize::from(byte & 15)];
                let advanced = ((*now << 1) | carry) & takes;
                let resumed = if resumes_many { *reached } else { 0 };
                let stayed = if continues_one { *now & lane.one } else { 0 };
                carry = *now >> (LANE_STATES - 1);
                *now = advanced | resumed | stayed;
                alive |= *now | *reached;
            }
            if alive == 0 {
                return false;
            }
        }
        (states[self.steps / LANE_STATES].0 & self.last_bit()) != 0
    }

    fn new(is_of_words: bool) -> Self {
        Self { lanes: vec![Lane::default()], steps: 0, is_of_words }
    }

    fn push_text(&mut self, text: &str) {
        text.bytes().for_each(|byte| self.push_step([byte].into_iter()));
    }

    /// Adds a step that takes any of these bytes. They must be all combinations of their high and low halves.
    fn push_step(&mut self, bytes: impl Iterator<Item = u8>) {
        self.steps += 1;
        self.lanes.resize_with(self.steps / LANE_STATES + 1, Lane::default);
        let bit = self.last_bit();
        let lane = &mut self.lanes[self.steps / LANE_STATES];
        for byte in bytes {
            lane.high[usize::from(byte >> 4)] |= bit;
            lane.low[usize::from(byte & 15)] |= bit;
        }
    }

    fn allow_many(&mut self) {
        let bit = self.last_bit();
        self.lanes[self.steps / LANE_STATES].many |= bit;
    }

    fn allow_one(&mut self) {
        let bit = self.last_bit();
        self.lanes[self.steps / LANE_STATES].one |= bit;
    }

    /// The last state's bit in its lane.
    fn last_bit(&self) -> u64 {
        1 << (self.steps % LANE_STATES)
    }
}

/// Whether the byte follows the first one of a character in UTF-8.
fn continues_character(byte: u8) -> bool {
    (0x80..0xc0).contains(&byte)
}
