//! Asks the listed peers for their member lists, for a member that joins without autopilot.

use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_policy::lifecycle::{
    Action, Event, Exit, Flags, MemberList, MemberLists, State, decide,
};

use super::host::Host;

/// Asks all listed peers at once, and returns the action that their answers lead to. Each answer is judged as it arrives,
/// because another may take until its time limit.
pub(super) async fn ask<H: Host>(
    host: &H,
    state: &State,
    flags: &Flags,
) -> Result<Action, H::Error> {
    let (urls, mut mismatch) = match host.listed_urls() {
        Ok(urls) => (urls, None),
        Err(error) => (Vec::new(), Some(error)),
    };
    let ask = async |url: String| (host.ask_for_members(&url).await, url);
    let mut asking: FuturesUnordered<_> = urls.into_iter().map(ask).collect();
    let mut lists = MemberLists::default();
    loop {
        lists.is_complete = asking.is_empty();
        match (decide(state, flags, Event::MemberLists(&lists)), mismatch.take()) {
            (Action::Continue, _) => {}
            // The host's error says how `--initial-cluster` is wrong.
            (Action::Exit(exit), Some(error))
                if exit == Exit::NotListed || lists.answers.is_empty() =>
            {
                return Err(error);
            }
            (action, _) => return Ok(action),
        }
        let Some((reply, url)) = asking.next().await else { continue };
        let list = reply.map_err(|error| error.to_string()).map(|reply| {
            let own = host.find_self(&reply.members).map_err(|error| mismatch = Some(error));
            MemberList { own: own.ok(), reply }
        });
        lists.answers.push((url, list));
    }
}
