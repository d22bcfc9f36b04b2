//! A reader of DER (X.690). It refuses the other encodings that BER allows.

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;

/// The tag `[number]` of a primitive element.
pub(crate) const fn primitive(number: u8) -> u8 {
    0x80 | number
}

/// The tag `[number]` of an element that holds others.
pub(crate) const fn constructed(number: u8) -> u8 {
    0xa0 | number
}

/// Elements that are not read yet. Every method returns `None` if the next one is cut off, malformed or of another type.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Der<'a>(pub(crate) &'a [u8]);

impl<'a> Der<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads the tag and the contents of any element.
    pub(crate) fn any(&mut self) -> Option<(u8, &'a [u8])> {
        let ([tag, first], bytes) = self.0.split_first_chunk()?;
        // Certificates have no tags of several bytes.
        if tag & 0x1f == 0x1f {
            return None;
        }
        let (length, bytes) = match first {
            0..=0x7f => (usize::from(*first), bytes),
            0x81..=0x84 => {
                let (digits, bytes) = bytes.split_at_checked(usize::from(first & 0x7f))?;
                let length = big_endian(digits)?;
                (length >= 0x80 && digits.first() != Some(&0)).then_some((length, bytes))?
            }
            _ => return None,
        };
        let (contents, rest) = bytes.split_at_checked(length)?;
        self.0 = rest;
        Some((*tag, contents))
    }

    /// Reads the contents of an element.
    pub(crate) fn bytes(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.any().and_then(|(found, contents)| (found == tag).then_some(contents))
    }

    /// Reads an element with its tag and its length.
    pub(crate) fn whole(&mut self, tag: u8) -> Option<&'a [u8]> {
        let before = self.0;
        self.bytes(tag)?;
        before.get(..before.len() - self.0.len())
    }

    pub(crate) fn sequence(&mut self) -> Option<Der<'a>> {
        self.bytes(SEQUENCE).map(Der)
    }

    /// Calls `read` if the next element has this tag.
    pub(crate) fn optional<T>(
        &mut self,
        tag: u8,
        read: impl FnOnce(&mut Der<'a>, u8) -> Option<T>,
    ) -> Option<Option<T>> {
        if self.0.first() == Some(&tag) { read(self, tag).map(Some) } else { Some(None) }
    }

    /// Calls `read` until all elements are read.
    pub(crate) fn all<T>(
        mut self,
        mut read: impl FnMut(&mut Der<'a>) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut found = Vec::new();
        while !self.is_empty() {
            found.push(read(&mut self)?);
        }
        Some(found)
    }

    /// Reads a boolean whose default is false.
    pub(crate) fn flag(&mut self) -> Option<bool> {
        match self.optional(BOOLEAN, Der::bytes)? {
            None | Some([0]) => Some(false),
            Some([0xff]) => Some(true),
            Some(_) => None,
        }
    }

    /// Reads the digits of an integer that is not negative, without leading zeros.
    pub(crate) fn unsigned(&mut self, tag: u8) -> Option<&'a [u8]> {
        match self.bytes(tag)? {
            [] | [0x80..=0xff, ..] | [0, 0..=0x7f, ..] => None,
            [0, digits @ ..] | digits => Some(digits),
        }
    }

    /// Reads an integer from 0 to 2^31 - 1.
    pub(crate) fn number(&mut self, tag: u8) -> Option<usize> {
        big_endian(self.unsigned(tag)?).filter(|number| i32::try_from(*number).is_ok())
    }

    /// Reads an object identifier, and leaves it encoded.
    pub(crate) fn oid(&mut self) -> Option<&'a [u8]> {
        let bytes = self.bytes(OID)?;
        let mut arcs = bytes.split_inclusive(|byte| *byte < 0x80);
        (*bytes.last()? < 0x80 && arcs.all(|arc| arc.first() != Some(&0x80))).then_some(bytes)
    }

    /// Reads a bit string of whole bytes, as keys and signatures are.
    pub(crate) fn whole_bytes(&mut self) -> Option<&'a [u8]> {
        self.bytes(BIT_STRING)?.strip_prefix(&[0])
    }
}

fn big_endian(digits: &[u8]) -> Option<usize> {
    let append = |number: usize, digit: &u8| Some(number.checked_mul(256)? | usize::from(*digit));
    digits.iter().try_fold(0, append)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_are_read_in_their_shortest_form_only() {
        assert_eq!(Der(&[4, 2, 7, 8, 9]).any(), Some((4, &[7, 8][..])));
        let long = [&[4, 0x82, 1, 0][..], &[5; 256], &[6]].concat();
        assert_eq!(Der(&long).any(), Some((4, &[5; 256][..])));
        let padded = [&[4, 0x83, 0, 1, 0][..], &[5; 256]].concat();
        for bytes in
            [&padded, &[4, 0x81, 1, 7][..], &[4, 0x80, 0, 0], &[4, 0x84, 255, 255, 255, 255]]
        {
            assert_eq!(Der(bytes).any(), None, "{bytes:?}");
        }
    }

    #[test]
    fn numbers_are_minimal_and_not_negative() {
        let number = |bytes: &[u8]| Der(bytes).number(INTEGER);
        assert_eq!((number(&[2, 1, 0]), number(&[2, 2, 0, 0x80])), (Some(0), Some(128)));
        for bytes in [&[2, 0][..], &[2, 1, 0x80], &[2, 2, 0, 1], &[2, 5, 1, 0, 0, 0, 0], &[4, 1, 1]]
        {
            assert_eq!(number(bytes), None, "{bytes:?}");
        }
    }
}
