//! Verifies objects in the location, and notes those that no uploader may rely on.

use super::source::UploadOptions;
use crate::error::Error;
use crate::line::Line;
use crate::name::Object;
use crate::note::Note;
use crate::part::verify;

/// An object counts as damaged if it cannot be read in so many rounds in a row, while others can.
const UNREADABLE_ROUNDS_MAX: u32 = 3;

/// The number of other objects that are tried, to tell a bad object from a bad location.
const CONTROL_COUNT: usize = 3;

/// The objects that could not be read, as after a media error or a change of permissions.
#[derive(Default)]
pub(super) struct Suspects {
    round: u32,
    /// Each with the round of its first failure.
    since: Vec<(Object, u32)>,
}

impl Suspects {
    /// Returns the objects to read again in this round.
    pub(super) fn begin_round(&mut self, line: &Line) -> Vec<Object> {
        self.round += 1;
        self.since.retain(|(object, _)| line.objects().contains(object));
        self.since.iter().map(|(object, _)| *object).collect()
    }

    /// Verifies an object. The inner error concerns only that one, and leaves the listing true.
    pub(super) fn read_back(
        &mut self,
        options: &UploadOptions,
        line: &Line,
        object: &Object,
    ) -> Result<Result<(), Error>, Error> {
        let known = self.since.iter().position(|(suspect, _)| suspect == object);
        let since = known.map_or(self.round, |at| self.since.swap_remove(at).1);
        let error = match read_back(options, object) {
            Ok(()) => return Ok(Ok(())),
            Err(error @ Error::Gone(_)) => return Ok(Err(error)),
            Err(error @ (Error::Request(_) | Error::Refused(_))) => error,
            Err(error) => return Err(error),
        };
        if !can_read_another(options, line, object) {
            self.since.extend(known.map(|_| (*object, self.round)));
            return if let Error::Refused(_) = error { Ok(Err(error)) } else { Err(error) };
        }
        self.since.push((*object, since));
        if self.round - since + 1 < UNREADABLE_ROUNDS_MAX {
            return Ok(Err(error));
        }
        Note::damaged(object).write(&options.location, object.line)?;
        Err(Error::Damaged { name: object.to_string(), what: error.to_string() })
    }
}

/// Verifies an object. If it is damaged in two reads, a note tells all later uploaders not to rely on it.
pub(super) fn read_back(options: &UploadOptions, object: &Object) -> Result<(), Error> {
    let location = &options.location;
    let result = match verify(location, object) {
        Err(Error::Damaged { .. }) => verify(location, object),
        result => result,
    };
    if let Err(Error::Damaged { .. }) = result {
        Note::damaged(object).write(location, object.line)?;
    }
    result
}

/// True also if there is no other.
fn can_read_another(options: &UploadOptions, line: &Line, object: &Object) -> bool {
    let mut others: Vec<&Object> = line.objects().iter().filter(|it| *it != object).collect();
    others.sort_by_key(|it| it.bytes);
    let can_read = |it: &&Object| options.location.store().read(&it.to_string(), 0..1).is_ok();
    others.is_empty() || others.iter().take(CONTROL_COUNT).any(can_read)
}
