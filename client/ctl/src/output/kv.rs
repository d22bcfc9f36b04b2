//! Output of keys and their changes.

use std::io::{self, Write};

use kvorum_client::api::etcdserverpb::response_op::Response;
use kvorum_client::api::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeResponse, TxnResponse, WatchResponse,
};
use kvorum_client::api::mvccpb::KeyValue;
use prost::Message;

use super::printer::{Format, Printer};
use super::simple::hexadecimal;
use super::{fields, json};
use crate::failure::Result;

impl Printer {
    /// Prints the keys of a range.
    pub fn range(&self, out: &mut dyn Write, answer: &RangeResponse) -> Result {
        match self.format {
            Format::Simple => answer.kvs.iter().try_for_each(|kv| self.key_value(out, kv))?,
            Format::Fields => {
                fields::header(out, answer.header)?;
                answer.kvs.iter().try_for_each(|kv| fields::key_value(out, "", kv))?;
                writeln!(out, "\"More\" : {}", answer.more)?;
                writeln!(out, "\"Count\" : {}", answer.count)?;
            }
            Format::Json => json::line(out, json::range(answer))?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints the answer to a put.
    pub fn put(&self, out: &mut dyn Write, answer: &PutResponse) -> Result {
        match self.format {
            Format::Simple => {
                writeln!(out, "OK")?;
                answer.prev_kv.iter().try_for_each(|kv| self.key_value(out, kv))?;
            }
            Format::Fields => {
                fields::header(out, answer.header)?;
                answer.prev_kv.iter().try_for_each(|kv| fields::key_value(out, "Prev", kv))?;
            }
            Format::Json => json::line(out, json::put(answer))?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints the answer to a delete.
    pub fn delete(&self, out: &mut dyn Write, answer: &DeleteRangeResponse) -> Result {
        match self.format {
            Format::Simple => {
                writeln!(out, "{}", answer.deleted)?;
                answer.prev_kvs.iter().try_for_each(|kv| self.key_value(out, kv))?;
            }
            Format::Fields => {
                fields::header(out, answer.header)?;
                writeln!(out, "\"Deleted\" : {}", answer.deleted)?;
                answer.prev_kvs.iter().try_for_each(|kv| fields::key_value(out, "Prev", kv))?;
            }
            Format::Json => json::line(out, json::delete(answer))?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints the answer to a transaction.
    pub fn txn(&self, out: &mut dyn Write, answer: &TxnResponse) -> Result {
        match self.format {
            Format::Simple => {
                writeln!(out, "{}", if answer.succeeded { "SUCCESS" } else { "FAILURE" })?;
                for operation in &answer.responses {
                    writeln!(out)?;
                    match &operation.response {
                        Some(Response::ResponseRange(answer)) => self.range(out, answer)?,
                        Some(Response::ResponsePut(answer)) => self.put(out, answer)?,
                        Some(Response::ResponseDeleteRange(answer)) => self.delete(out, answer)?,
                        Some(Response::ResponseTxn(_)) | None => {
                            writeln!(out, "unexpected response")?
                        }
                    }
                }
            }
            Format::Fields => {
                fields::header(out, answer.header)?;
                writeln!(out, "\"Succeeded\" : {}", answer.succeeded)?;
                for operation in &answer.responses {
                    match &operation.response {
                        Some(Response::ResponseRange(answer)) => self.range(out, answer)?,
                        Some(Response::ResponsePut(answer)) => self.put(out, answer)?,
                        Some(Response::ResponseDeleteRange(answer)) => self.delete(out, answer)?,
                        Some(Response::ResponseTxn(_)) | None => {
                            writeln!(out, "\"Unknown\" : \"\"")?
                        }
                    }
                }
            }
            Format::Json => json::line(out, json::txn(answer))?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints a response of a watch. It has no header if the watch ended before any server answered.
    pub fn watch(&self, out: &mut dyn Write, answer: &WatchResponse) -> Result {
        match self.format {
            Format::Simple => {
                for event in &answer.events {
                    writeln!(out, "{}", event.r#type().as_str_name())?;
                    event
                        .prev_kv
                        .iter()
                        .chain(&event.kv)
                        .try_for_each(|kv| self.key_value(out, kv))?;
                }
            }
            Format::Fields => {
                fields::header(out, answer.header)?;
                for event in &answer.events {
                    writeln!(out, "\"Type\" : {}", event.r#type().as_str_name())?;
                    event.prev_kv.iter().try_for_each(|kv| fields::key_value(out, "Prev", kv))?;
                    event.kv.iter().try_for_each(|kv| fields::key_value(out, "", kv))?;
                }
            }
            Format::Json => json::line(out, json::watch(answer))?,
            Format::Protobuf => {
                let header = Some(answer.header.unwrap_or_default());
                out.write_all(&WatchResponse { header, ..answer.clone() }.encode_to_vec())?;
            }
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    fn key_value(&self, out: &mut dyn Write, kv: &KeyValue) -> io::Result<()> {
        if !self.values_only {
            self.bytes(out, &kv.key)?;
        }
        self.bytes(out, &kv.value)
    }

    fn bytes(&self, out: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
        if self.hex {
            return writeln!(out, "{}", hexadecimal(bytes));
        }
        out.write_all(bytes)?;
        out.write_all(b"\n")
    }
}
