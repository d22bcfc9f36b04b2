//! Splits a target's input into numbers and length-prefixed sections.
//!
//! Reading never fails. Missing bytes read as zero or as empty, so that every input is valid.

use std::mem::take;

/// Reads an input from its front.
#[derive(Clone, Debug)]
pub struct Input<'a> {
    rest: &'a [u8],
}

impl<'a> Input<'a> {
    /// All of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Input<'a> {
        Input { rest: bytes }
    }

    /// The next byte.
    pub fn byte(&mut self) -> u8 {
        let [byte] = self.array();
        byte
    }

    /// The next bit, which takes a whole byte.
    pub fn flag(&mut self) -> bool {
        self.byte() & 1 == 1
    }

    /// The next two bytes.
    pub fn u16(&mut self) -> u16 {
        u16::from_le_bytes(self.array())
    }

    /// The next eight bytes.
    pub fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.array())
    }

    /// The next eight bytes, signed.
    pub fn i64(&mut self) -> i64 {
        i64::from_le_bytes(self.array())
    }

    /// A length of four bytes and as many bytes as it says, or as are left.
    pub fn section(&mut self) -> &'a [u8] {
        let requested = u32::from_le_bytes(self.array()) as usize;
        let (section, rest) = self.rest.split_at(requested.min(self.rest.len()));
        self.rest = rest;
        section
    }

    /// Up to `count_max` sections.
    pub fn sections(&mut self, count_max: usize) -> Vec<&'a [u8]> {
        let mut sections = Vec::new();
        while !self.is_at_end() && sections.len() < count_max {
            sections.push(self.section());
        }
        sections
    }

    /// All remaining bytes.
    pub fn rest(&mut self) -> &'a [u8] {
        take(&mut self.rest)
    }

    /// True if nothing is left.
    pub fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    fn array<const N: usize>(&mut self) -> [u8; N] {
        let mut array = [0; N];
        let (taken, rest) = self.rest.split_at(N.min(self.rest.len()));
        array[..taken.len()].copy_from_slice(taken);
        self.rest = rest;
        array
    }
}

/// Writes an input, for seeds.
#[derive(Clone, Debug, Default)]
pub struct Writer {
    bytes: Vec<u8>,
}

impl Writer {
    /// An empty input.
    pub fn new() -> Writer {
        Writer::default()
    }

    /// Adds bytes without a length.
    #[must_use]
    pub fn raw(mut self, bytes: &[u8]) -> Writer {
        self.bytes.extend_from_slice(bytes);
        self
    }

    /// Adds a byte for [`Input::flag`] or [`Input::byte`].
    #[must_use]
    pub fn byte(self, byte: u8) -> Writer {
        self.raw(&[byte])
    }

    /// Adds a number for [`Input::u64`].
    #[must_use]
    pub fn u64(self, number: u64) -> Writer {
        self.raw(&number.to_le_bytes())
    }

    /// Adds a number for [`Input::i64`].
    #[must_use]
    pub fn i64(self, number: i64) -> Writer {
        self.raw(&number.to_le_bytes())
    }

    /// Adds a section for [`Input::section`].
    #[must_use]
    pub fn section(self, bytes: &[u8]) -> Writer {
        let length = u32::try_from(bytes.len()).expect("a seed is short");
        self.raw(&length.to_le_bytes()).raw(bytes)
    }

    /// The bytes of the input.
    pub fn finish(self) -> Vec<u8> {
        self.bytes
    }
}

/// Two versions of an input: with a first byte of 0, which keeps checksums, and of 1, which corrects them.
pub fn raw_and_sealed(rest: &Writer) -> [Vec<u8>; 2] {
    [0, 1].map(|flag| Writer::new().byte(flag).raw(&rest.bytes).finish())
}
