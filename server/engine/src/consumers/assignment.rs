//! Whose turn it is, within one group and partition. No I/O, and time is an argument.
//!
//! A message is *open* from when the group has read its head until it is acknowledged. The open messages of one user are a
//! *lane*: the oldest are taken, all by one holder, and the others wait behind them. That keeps the order per user (I17), while
//! lanes overtake each other freely.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kalam_model::UserId;
use kalam_model::topic::{Acknowledged, Incarnation};
use tokio::time::Instant;

/// Open messages of a group in a partition, of about 100 bytes each. With as many, it reads on when some are acknowledged.
const OPEN_MAX: usize = 100_000;

/// Who has the taken messages of a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    Socket(u64),
    /// All HTTP requests.
    Http,
    /// Nobody: the message was given back with a delay, which is not over.
    Delay,
}

pub(crate) struct Lanes {
    /// Of the group that these are for.
    pub(crate) incarnation: Incarnation,
    /// The offset from which on nothing has been read.
    pub(crate) unread: u64,
    /// Skipped messages that the store does not know of yet. They are not open.
    pub(crate) skipped: BTreeSet<u64>,
    open: BTreeMap<u64, Open>,
    /// None is empty.
    lanes: HashMap<UserId, Lane>,
    /// The first waiting message of each lane.
    heads: BTreeSet<u64>,
    /// The taken messages, by when they come again.
    due: BTreeSet<(Instant, u64)>,
}

struct Open {
    user: UserId,
    is_shared: bool,
    attempts: u32,
    /// The worker to which the message was last delivered.
    receiver: Option<Holder>,
    /// Of a message that is taken.
    until: Option<Instant>,
}

#[derive(Default)]
struct Lane {
    taken: BTreeSet<u64>,
    /// There exactly if anything is taken.
    holder: Option<Holder>,
    /// All above those that are taken.
    waiting: BTreeSet<u64>,
}

impl Lanes {
    pub(crate) fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            unread: 0,
            skipped: BTreeSet::new(),
            open: BTreeMap::new(),
            lanes: HashMap::new(),
            heads: BTreeSet::new(),
            due: BTreeSet::new(),
        }
    }

    /// How many more messages may be opened.
    pub(crate) fn room(&self) -> usize {
        OPEN_MAX.saturating_sub(self.open.len())
    }

    /// Takes a message above all that are open.
    pub(crate) fn open(&mut self, offset: u64, user: UserId, is_shared: bool) {
        self.change_lane(&user, |lane| lane.waiting.insert(offset));
        let open = Open {
            user,
            is_shared,
            attempts: 0,
            receiver: None,
            until: None,
        };
        self.open.insert(offset, open);
    }

    /// The user who owns the row of an open message; `None` for a shared row.
    pub(crate) fn owner(&self, offset: u64) -> Option<&UserId> {
        let open = self.open.get(&offset)?;
        (!open.is_shared).then_some(&open.user)
    }

    /// The lowest offset from `from` on whose turn it is: in a lane that is free, or that `also_of` has.
    pub(crate) fn next(&self, from: u64, also_of: Option<Holder>) -> Option<u64> {
        self.heads.range(from..).copied().find(|&offset| {
            let holder = self.lane_of(offset).and_then(|lane| lane.holder);
            holder.is_none() || holder == also_of
        })
    }

    /// Gives out what [`next`](Self::next) has named, and says how often it has been given out.
    pub(crate) fn take(&mut self, offset: u64, holder: Holder, until: Instant) -> u32 {
        self.hold(offset, holder, until);
        self.open.get_mut(&offset).map_or(0, |open| {
            open.attempts = open.attempts.saturating_add(1);
            open.receiver = Some(holder);
            open.attempts
        })
    }

    /// The worker to which an open message was last delivered, even if its lease has ended.
    pub(crate) fn last_receiver(&self, offset: u64) -> Option<Holder> {
        self.open.get(&offset)?.receiver
    }

    pub(crate) fn open_below(&self, end: u64) -> impl Iterator<Item = u64> {
        self.open.range(..end).map(|(offset, _)| *offset)
    }

    /// Forgets a message that is acknowledged or gone.
    pub(crate) fn close(&mut self, offset: u64) {
        self.set_until(offset, None);
        if let Some(open) = self.open.remove(&offset) {
            self.change_lane(&open.user, |lane| {
                lane.waiting.remove(&offset);
                lane.taken.remove(&offset);
            });
        }
    }

    /// The store has these as acknowledged, by `holder`.
    pub(crate) fn acknowledged(&mut self, holder: Holder, messages: &Acknowledged) {
        match messages {
            Acknowledged::UpTo(offset) => self.close_below(offset + 1, holder),
            Acknowledged::Offsets(offsets) => {
                for &offset in offsets {
                    self.close_for(offset, holder);
                }
            }
        }
    }

    /// The store has everything below `end` as acknowledged or gone, and `holder` knows.
    pub(crate) fn close_below(&mut self, end: u64, holder: Holder) {
        for offset in Vec::from_iter(self.open_below(end)) {
            self.close_for(offset, holder);
        }
    }

    /// Another socket that has the message is still at work on it: the user's next one waits until that socket says more.
    fn close_for(&mut self, offset: u64, holder: Holder) {
        match self.holder_of(offset) {
            Some(other @ Holder::Socket(_)) if other != holder => {}
            _ => self.close(offset),
        }
    }

    /// Frees the lanes of those messages that `holder` has, from `again_at` on. Says how many it had.
    pub(crate) fn give_back(
        &mut self,
        holder: Holder,
        offsets: &[u64],
        again_at: Instant,
    ) -> usize {
        let had = self.had(holder, offsets);
        for &offset in &had {
            if let Some(first) = self.free_lane(offset) {
                self.hold(first, Holder::Delay, again_at);
            }
        }
        had.len()
    }

    /// Lets `holder` keep those of the messages that it has. Says how many.
    pub(crate) fn keep(&mut self, holder: Holder, offsets: &[u64], until: Instant) -> usize {
        let had = self.had(holder, offsets);
        for &offset in &had {
            self.set_until(offset, Some(until));
        }
        had.len()
    }

    /// Frees all lanes of a holder.
    pub(crate) fn leave(&mut self, holder: Holder) {
        let taken = Vec::from_iter(self.due.iter().map(|(_, offset)| *offset));
        for offset in self.had(holder, &taken) {
            self.free_lane(offset);
        }
    }

    /// Frees the lanes with a message whose time is over.
    pub(crate) fn time_out(&mut self, now: Instant) {
        while let Some(&(until, offset)) = self.due.first()
            && until <= now
        {
            self.free_lane(offset);
        }
    }

    /// When [`time_out`](Self::time_out) has something to do.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        self.due.first().map(|(until, _)| *until)
    }

    pub(crate) fn in_flight(&self, now: Instant) -> usize {
        let held = self.due.range((now, 0)..);
        held.filter(|(_, offset)| self.holder_of(*offset) != Some(Holder::Delay))
            .count()
    }

    fn had(&self, holder: Holder, offsets: &[u64]) -> Vec<u64> {
        let has = |offset: &u64| self.holder_of(*offset) == Some(holder);
        offsets.iter().copied().filter(has).collect()
    }

    /// Of a message that is taken.
    fn holder_of(&self, offset: u64) -> Option<Holder> {
        let lane = self.lane_of(offset)?;
        lane.holder.filter(|_| lane.taken.contains(&offset))
    }

    fn lane_of(&self, offset: u64) -> Option<&Lane> {
        self.lanes.get(&self.open.get(&offset)?.user)
    }

    fn hold(&mut self, offset: u64, holder: Holder, until: Instant) {
        let Some(user) = self.open.get(&offset).map(|open| open.user.clone()) else {
            return;
        };
        self.set_until(offset, Some(until));
        self.change_lane(&user, |lane| {
            lane.waiting.remove(&offset);
            lane.taken.insert(offset);
            lane.holder = Some(holder);
        });
    }

    /// Makes all taken messages in the lane of this one wait again. Gives the first of them.
    fn free_lane(&mut self, offset: u64) -> Option<u64> {
        let user = self.open.get(&offset)?.user.clone();
        let taken = self.change_lane(&user, |lane| {
            lane.waiting.extend(&lane.taken);
            std::mem::take(&mut lane.taken)
        });
        for &offset in &taken {
            self.set_until(offset, None);
        }
        taken.first().copied()
    }

    /// The one place where `due` changes.
    fn set_until(&mut self, offset: u64, until: Option<Instant>) {
        let Some(open) = self.open.get_mut(&offset) else {
            return;
        };
        if let Some(before) = std::mem::replace(&mut open.until, until) {
            self.due.remove(&(before, offset));
        }
        self.due.extend(until.map(|until| (until, offset)));
    }

    /// The one place where a lane changes, and with it `heads`.
    fn change_lane<T>(&mut self, user: &UserId, change: impl FnOnce(&mut Lane) -> T) -> T {
        let lane = self.lanes.entry(user.clone()).or_default();
        if let Some(head) = lane.waiting.first() {
            self.heads.remove(head);
        }
        let outcome = change(lane);
        self.heads.extend(lane.waiting.first());
        if lane.taken.is_empty() {
            lane.holder = None;
            if lane.waiting.is_empty() {
                self.lanes.remove(user);
            }
        }
        outcome
    }
}
