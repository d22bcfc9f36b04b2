//! The part of a plan that is run, also as options of the command line.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::workload::Mix;

/// The part of a seed's plan that is run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Cut {
    /// The indexes of the faults in the plan.
    pub faults: BTreeSet<usize>,
    /// The time during which clients run and faults occur.
    pub time: Duration,
    /// The number of clients of each kind.
    pub mix: Mix,
}

/// Prints the options of `kvorum-sim` for this cut: `--seed 7 --faults 2,5 --millis 3100 --clients 1,0,0,2,0,0,0`.
impl fmt::Display for Cut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Cut { faults, time, mix } = self;
        write!(f, "--faults {} --millis {}", list(faults.iter()), time.as_millis())?;
        write!(f, " --clients {}", list(mix.counts().iter()))
    }
}

fn list<T: fmt::Display>(all: impl Iterator<Item = T>) -> String {
    let words: Vec<String> = all.map(|one| one.to_string()).collect();
    if words.is_empty() { "none".to_owned() } else { words.join(",") }
}

/// A list of numbers on the command line; `none` is an empty one.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Numbers(pub Vec<u64>);

impl FromStr for Numbers {
    type Err = String;

    fn from_str(text: &str) -> Result<Numbers, String> {
        if text == "none" {
            return Ok(Numbers::default());
        }
        let number = |word: &str| word.parse().map_err(|_| format!("{word} is not a number"));
        text.split(',').map(number).collect::<Result<_, _>>().map(Numbers)
    }
}

impl Numbers {
    /// The numbers as indexes of faults.
    pub fn places(&self) -> BTreeSet<usize> {
        self.0.iter().filter_map(|place| usize::try_from(*place).ok()).collect()
    }

    /// The numbers as client counts. None if there is not one for each kind.
    pub fn mix(&self) -> Option<Mix> {
        self.0.as_slice().try_into().ok().map(Mix::of_counts)
    }
}
