//! `txn`: runs a transaction that is read from standard input.
//!
//! The input consists of three groups of lines, each ended by an empty line: comparisons, operations to run if all of
//! them hold, and operations to run otherwise.
//!
//! ```text
//! value("fruit") = "apple"
//! mod("fruit") > "0"
//!
//! put fruit pear
//! get fruit
//!
//! get fruit
//!
//! ```

mod compare;
mod operation;

use std::io::{BufRead, Write};

use clap::{ArgMatches, Command};
use kvorum_client::api::etcdserverpb::TxnRequest;

use super::output;
use crate::failure::{Failure, INVALID_INPUT, Result};
use crate::flags::{self, Flags};
use crate::session::Session;

pub fn command() -> Command {
    flags::command("txn", "Processes all the requests in one transaction")
        .long_about(
            "Reads a transaction from standard input, and runs it in one revision or not at all.\n\n\
             The input is three groups of lines, each ended by an empty line: comparisons such as\n\
             \n    value(\"fruit\") = \"apple\"\n    \
             create(\"fruit\") != \"0\"\n\n\
             (also version, mod and lease; and =, !=, < and >), then operations to run if all comparisons \
             hold (get, put and del as on the command line), then operations to run otherwise.\n\n\
             A lease is compared with an id as `lease grant` prints it. An id without letters is decimal, unless it \
             begins with 0x.",
        )
        .arg(flags::switch("interactive", "print a prompt before each group").short('i'))
}

pub async fn run(matches: &ArgMatches) -> Result {
    if !matches.arguments().is_empty() {
        return Err(Failure::usage("txn command does not accept argument"));
    }
    let session = Session::open(matches).await?;
    let prompt = |text: &str| {
        if matches.is_on("interactive") {
            // An output that cannot be written is reported with the answer.
            let _ = writeln!(output(), "{text}");
        }
    };
    let request = read(&mut std::io::stdin().lock(), prompt)?;
    let answer = session.client.txn(request).await?;
    session.printer.txn(&mut output(), &answer)
}

/// Reads the three groups, and calls `prompt` before each.
fn read(input: &mut dyn BufRead, prompt: impl Fn(&str)) -> Result<TxnRequest> {
    prompt("compares:");
    let compare = read_group(input, |line| compare::parse(line).map_err(invalid))?;
    prompt("success requests (get, put, del):");
    let success = read_group(input, operation::parse)?;
    prompt("failure requests (get, put, del):");
    let failure = read_group(input, operation::parse)?;
    Ok(TxnRequest { compare, success, failure })
}

/// Reads lines up to an empty one. Input that ends before it is an error, even if its last line is complete.
fn read_group<T>(input: &mut dyn BufRead, parse: impl Fn(&[u8]) -> Result<T>) -> Result<Vec<T>> {
    let mut items = Vec::new();
    loop {
        let mut line = Vec::new();
        input.read_until(b'\n', &mut line).map_err(|error| invalid(error.to_string()))?;
        if !line.ends_with(b"\n") {
            return Err(invalid("EOF".into()));
        }
        match line.trim_ascii() {
            [] => return Ok(items),
            line => items.push(parse(line)?),
        }
    }
}

fn invalid(message: String) -> Failure {
    Failure::new(INVALID_INPUT, message)
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
