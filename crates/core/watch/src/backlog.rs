//! The size of a queue of entries. A full queue keeps the names of changed services, and drops only their changes.

/// Entries whose changes take at most so many bytes have room of their own, which large entries cannot use up.
pub(crate) const SMALL_ENTRY_LEN_MAX: usize = 64 << 10;

/// The approximate size of an entry without its changes and its names.
const ENTRY_OVERHEAD_LEN: usize = 200;

/// Three sizes in bytes, each of which can reach the limit.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    small_entries: usize,
    large_entries: usize,
    names: usize,
    /// The largest entry among `names`.
    names_of_one_entry: usize,
}

impl Backlog {
    /// Counts the changes of an entry, unless there is no room for them. One entry may exceed the limit.
    pub(crate) fn admits_changes(&mut self, len: usize, limit: usize) -> bool {
        let used = match len {
            ..=SMALL_ENTRY_LEN_MAX => &mut self.small_entries,
            _ => &mut self.large_entries,
        };
        let has_room = *used < limit;
        *used += if has_room { len } else { 0 };
        has_room
    }

    /// Counts the names in an entry. Returns false if the queue has overflowed. The largest entry does not count,
    /// because one node can have more services than the limit has room for.
    pub(crate) fn admits_names(&mut self, len: usize, limit: usize) -> bool {
        self.names += if len > 0 { ENTRY_OVERHEAD_LEN + len } else { 0 };
        self.names_of_one_entry = self.names_of_one_entry.max(len);
        self.names - self.names_of_one_entry <= limit
    }
}
