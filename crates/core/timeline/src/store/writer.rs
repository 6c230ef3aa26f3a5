//! The loop that loads, appends, thins and deletes files.

use std::{
    collections::{BTreeMap, BTreeSet},
    io, mem,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::timeout;

use super::{
    Position, Store, codec,
    files::SUFFIX,
    frame::{Block, Builder, Frame, Input, Place, seal},
    index::Index,
    marks::{Mark, Marks},
    scan::is_lost,
    shares::Shares,
};

/// The time between rounds. After a crash, the log or a peer supplies the unwritten events.
const INTERVAL: Duration = Duration::from_millis(200);

/// The time between checks for expired events and deleted files.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);

/// The size at which a file is closed. Loading and thinning hold one file in memory.
const FILE_BYTES_MAX: u64 = 2 << 20;

/// The bytes of one write. The allocator would keep the memory of larger buffers.
const WRITE_BYTES: usize = 128 << 10;

/// The blocks that one round writes: 64 MiB, if they are full.
const BLOCKS_PER_ROUND_MAX: usize = 2048;

/// The number of the file with the marks.
const MARKS_FILE: u64 = 0;

struct Writer {
    store: Store,
    is_loaded: bool,
    /// The sizes of the loaded or written files with events, by number.
    sizes: BTreeMap<u64, u64>,
    /// Unreadable files, and those of another version, cluster or epoch. They stay until their space is needed.
    foreign: Vec<(String, u64)>,
    last_number: u64,
    tail: Option<Tail>,
    saved_marks: Marks,
    next_sweep: Duration,
}

/// A file that accepts more frames.
#[derive(Clone, Copy)]
struct Tail {
    number: u64,
    closes_at: Duration,
}

impl Store {
    /// Maintains the files, forever. Blocks its thread while it uses the disk.
    pub async fn run_writer(self) {
        let mut requests = self.0.flushes.receiver.lock().await;
        let mut writer = Writer {
            store: self.clone(),
            is_loaded: false,
            sizes: BTreeMap::new(),
            foreign: Vec::new(),
            last_number: MARKS_FILE,
            tail: None,
            saved_marks: Marks::default(),
            next_sweep: Duration::ZERO,
        };
        loop {
            let reply = timeout(INTERVAL, requests.recv()).await.ok().flatten();
            if self.0.identity.get().is_some() {
                let result = writer.round(reply.is_some() || self.is_failing());
                writer.report(result.as_ref().err());
            }
            if let Some(reply) = reply {
                // The caller may have timed out.
                let _ = reply.send(!self.is_failing());
            }
        }
    }
}

impl Writer {
    fn round(&mut self, must_sweep: bool) -> io::Result<()> {
        if !self.is_loaded {
            self.load()?;
        }
        let now = self.store.0.clock.now();
        let bytes_to_free = mem::take(&mut self.store.0.disk.lock().bytes_to_free);
        if must_sweep || bytes_to_free > 0 || now >= self.next_sweep {
            self.next_sweep = now + SWEEP_INTERVAL;
            self.check_files()?;
            self.expire();
            self.delete_unused();
            self.shrink_to(self.bytes().saturating_sub(bytes_to_free));
            self.save_marks()?;
        }
        if self.is_paused() {
            return Ok(());
        }
        self.write_unwritten()?;
        // The rest is for the marks, and for the copies that thinning makes.
        let bytes_max = self.store.0.retention.bytes_max / 16 * 15;
        self.delete_foreign(bytes_max);
        if self.bytes() > bytes_max {
            let added = self
                .thin(bytes_max / 4 * 3)
                .inspect_err(|_| self.shrink_to(bytes_max))?;
            self.shrink_to(bytes_max + added);
            self.save_marks()?;
        }
        Ok(())
    }

    fn report(&self, error: Option<&io::Error>) {
        let mut disk = self.store.0.disk.lock();
        let previous = disk.last_round.replace((self.store.0.clock.now(), error.is_none()));
        disk.is_ready = true;
        disk.bytes = self.bytes();
        disk.write_errors += u64::from(error.is_some());
        drop(disk);
        if previous.is_none() {
            self.store.0.progress.send_modify(|_| {});
        }
        match (error, previous.is_none_or(|(_, is_ok)| is_ok)) {
            (Some(error), true) => tracing::warn!(%error, "cannot write the timeline; keeping recent events in memory"),
            (None, false) => tracing::info!("writing the timeline again"),
            _ => {}
        }
    }

    fn is_paused(&self) -> bool {
        self.store.0.clock.now() < self.store.0.disk.lock().paused_until
    }

    fn bytes(&self) -> u64 {
        self.sizes
            .values()
            .chain(self.foreign.iter().map(|(_, size)| size))
            .sum()
    }

    fn file_bytes_max(&self) -> u64 {
        (self.store.0.retention.bytes_max / 64).min(FILE_BYTES_MAX)
    }

    /// The number in the name of one of our files.
    fn number_of(&self, name: &str) -> Option<u64> {
        let number = name.strip_suffix(SUFFIX)?.rsplit_once('-')?.1.parse().ok()?;
        (number < u64::MAX / 2 && self.store.file_name(number) == name).then_some(number)
    }

    /// Builds the index from the files. Their events take precedence over those of the replayed log.
    fn load(&mut self) -> io::Result<()> {
        let store = self.store.clone();
        let listed = store.0.files.list()?.into_iter();
        let mut sizes: BTreeMap<_, _> = listed
            .filter_map(|(name, size)| Some((self.number_of(&name)?, size)))
            .collect();
        self.last_number = sizes.keys().next_back().copied().unwrap_or(MARKS_FILE);
        let read = |number: u64, size: u64| {
            let len = usize::try_from(size.min(4 * FILE_BYTES_MAX)).ok()?;
            store.0.files.read(&store.file_name(number), 0, len).ok()
        };
        let saved = sizes.remove(&MARKS_FILE).and_then(|size| read(MARKS_FILE, size));
        let mut marks = saved
            .and_then(|bytes| Marks::decode(&mut Input(&bytes).unseal()?))
            .unwrap_or_default();
        self.saved_marks.clone_from(&marks);
        let mut index = Index::new(store.0.retention.span_ms());
        index.end = Position::MAX;
        index.raise_floor(Position::first_of(marks.floor.first));
        // The newest first, because a crash can leave a thinned copy beside its original.
        for (&number, &size) in sizes.iter().rev() {
            if let Some(bytes) = read(number, size) {
                index_file(&mut index, number, &bytes);
                self.sizes.insert(number, size);
            }
        }
        let blocks = index.all();
        let evicted = Mark::latest(blocks.iter().map(|block| block.summary.evicted));
        if evicted.first > marks.of_all().first {
            marks.raise_all(evicted);
        }
        let end = blocks
            .last()
            .map_or(marks.floor.first, |block| block.range.end.revision);
        let mut unsaved = store.marks();
        marks.merge(&unsaved, unsaved.of_all());
        *unsaved = marks;
        drop(unsaved);
        let mut current = store.index();
        index.end = current.end.max(Position::first_of(end));
        for block in current.unwritten(usize::MAX) {
            index.add_unwritten(block);
        }
        *current = index;
        drop(current);
        store.0.loaded_end.store(end.get(), Ordering::Relaxed);
        store.add(Vec::new(), Position::MIN);
        self.is_loaded = true;
        Ok(())
    }

    /// Turns the blocks of deleted and truncated files into gaps.
    fn check_files(&mut self) -> io::Result<()> {
        let listed = self.store.0.files.list()?;
        let known = mem::take(&mut self.sizes);
        let mut has_marks = false;
        self.foreign.clear();
        for (name, size) in listed {
            match self.number_of(&name) {
                Some(MARKS_FILE) => has_marks = true,
                Some(number) if known.contains_key(&number) => {
                    self.sizes.insert(number, size);
                }
                _ if name.ends_with(SUFFIX) => self.foreign.push((name, size)),
                _ => {}
            }
        }
        if !has_marks {
            self.saved_marks = Marks::default();
        }
        if known != self.sizes {
            self.tail = None;
            let blocks = self.store.index().all();
            for block in blocks {
                if let Some((number, offset)) = block.file()
                    && self
                        .sizes
                        .get(&number)
                        .is_none_or(|&size| size < offset + block.len as u64)
                {
                    self.store.index().remove(&block);
                }
            }
        }
        Ok(())
    }

    fn expire(&self) {
        let retention = self.store.0.retention;
        let blocks = self.store.index().all();
        let marks = || blocks.iter().map(|block| block.end_mark());
        // One wrong clock must erase nothing: ours has to agree with the leader's, and because both may be the same,
        // the longest pause after an event does not count towards its age.
        let now_ms = Mark::latest(marks()).since_ms.min(self.store.wall_ms());
        let timed: Vec<Mark> = marks().filter(|mark| mark.since_ms > 0).collect();
        let mut expired = timed.len().saturating_sub(1);
        let mut pause_ms = 0;
        for (index, pair) in timed.windows(2).enumerate().rev() {
            pause_ms = pair[1].since_ms.saturating_sub(pair[0].since_ms).max(pause_ms);
            if now_ms.saturating_sub(pair[0].since_ms).saturating_sub(pause_ms) < retention.age_ms() {
                expired = index;
            }
        }
        self.raise_floor(Mark::latest(timed.into_iter().take(expired)));
        // Countless gaps would otherwise let the index grow with tiny blocks.
        let count_max = usize::try_from(retention.bytes_max / 8192 + 4096).unwrap_or(usize::MAX);
        let written = blocks.iter().filter(|block| block.file().is_some()).count();
        self.raise_floor(Mark::latest(marks().take(written.saturating_sub(count_max))));
    }

    fn raise_floor(&self, floor: Mark) {
        self.store.marks().floor.raise(floor);
        self.store.index().raise_floor(Position::first_of(floor.first));
    }

    /// The written blocks of each file, in the order of the files' oldest blocks.
    fn blocks_by_file(&self) -> Vec<(u64, Vec<Arc<Block>>)> {
        let blocks = self.store.index().all();
        let mut files = BTreeMap::<u64, Vec<Arc<Block>>>::new();
        for block in blocks {
            if let Some((number, _)) = block.file() {
                files.entry(number).or_default().push(block);
            }
        }
        let mut files: Vec<_> = files.into_iter().collect();
        files.sort_by_key(|(_, blocks)| blocks.first().map(|block| block.range.start));
        files
    }

    fn delete_unused(&mut self) {
        let used: BTreeSet<_> = self.blocks_by_file().into_iter().map(|(number, _)| number).collect();
        let unused: Vec<_> = self
            .sizes
            .keys()
            .copied()
            .filter(|number| !used.contains(number))
            .collect();
        for number in unused {
            self.delete(number);
        }
    }

    /// If the deletion fails, the next sweep finds the file as a foreign one.
    fn delete(&mut self, number: u64) {
        self.sizes.remove(&number);
        let _ = self.store.0.files.remove(&self.store.file_name(number));
    }

    fn delete_foreign(&mut self, bytes_max: u64) {
        while self.bytes() > bytes_max
            && let Some((name, _)) = self.foreign.pop()
        {
            // The next sweep lists it again if this fails.
            let _ = self.store.0.files.remove(&name);
        }
    }

    /// Deletes the oldest files. Unlike thinning, this needs no free space.
    fn shrink_to(&mut self, bytes_max: u64) {
        self.delete_foreign(bytes_max);
        while self.bytes() > bytes_max {
            // Thinned and imported blocks share files with much newer ones, so the first file to end goes first.
            let files = self.blocks_by_file();
            let ends = files.iter().filter_map(|(_, blocks)| Some(blocks.last()?.range.end));
            let Some(end) = ends.min() else { return };
            let dropped = Position::MIN..end;
            let floor = Mark::latest(self.store.index().overlapping(&dropped).map(|block| block.end_mark()));
            self.raise_floor(floor);
            self.delete_unused();
        }
    }

    fn save_marks(&mut self) -> io::Result<()> {
        if *self.store.marks() != self.saved_marks {
            let marks = self.store.marks().clone();
            let mut body = Vec::new();
            marks.encode(&mut body);
            self.store
                .0
                .files
                .replace(&self.store.file_name(MARKS_FILE), &seal(&body))?;
            self.saved_marks = marks;
        }
        Ok(())
    }

    /// Returns the written bytes.
    fn write_unwritten(&mut self) -> io::Result<u64> {
        let blocks = self.store.index().unwritten(BLOCKS_PER_ROUND_MAX);
        if blocks.iter().any(|block| block.summary.evicted != Mark::default()) {
            self.save_marks()?;
        }
        let bytes = blocks.iter().map(|block| block.len as u64).sum();
        // After a failure, the file may end in a torn frame, so the next attempt begins another.
        let tail = self.tail.take();
        self.tail = self.write(tail, blocks, false)?;
        Ok(bytes)
    }

    /// Appends unwritten blocks to `tail` and to new files, and puts them into the index.
    fn write(&mut self, mut tail: Option<Tail>, blocks: Vec<Block>, are_copies: bool) -> io::Result<Option<Tail>> {
        let now = self.store.0.clock.now();
        let size_max = self.file_bytes_max();
        let mut blocks = blocks.into_iter().peekable();
        let mut written = Vec::new();
        let mut bytes = Vec::new();
        while blocks.peek().is_some() {
            let has_room = |number: u64| self.sizes.get(&number).is_some_and(|&size| size < size_max);
            let file = tail
                .filter(|tail| now < tail.closes_at && has_room(tail.number))
                .unwrap_or(Tail {
                    number: self.last_number + 1,
                    closes_at: now.saturating_add(self.store.0.retention.age / 16),
                });
            let number = file.number;
            let name = self.store.file_name(file.number);
            self.last_number = self.last_number.max(number);
            let start = *self.sizes.entry(number).or_default();
            bytes.clear();
            for mut block in blocks.by_ref() {
                let offset = start + bytes.len() as u64;
                bytes.extend_from_slice(&block.unwritten().unwrap_or_default());
                block.place = Place::File { number, offset };
                written.push(block);
                // Each write of copies needs a sync.
                if start + bytes.len() as u64 >= size_max || (bytes.len() >= WRITE_BYTES && !are_copies) {
                    break;
                }
            }
            self.store.0.files.append(&name, start, &bytes)?;
            self.sizes.insert(number, start + bytes.len() as u64);
            // All members thin at about the same time, and the log no longer has these entries.
            if are_copies && written.iter().any(|block| block.summary.times_ms.is_some()) {
                self.store.0.files.sync(&name)?;
            }
            // Copies have other bounds than their originals, so they replace them all at once.
            if !are_copies || blocks.peek().is_none() {
                let mut index = self.store.index();
                for block in written.drain(..) {
                    index.put(block);
                }
            }
            tail = Some(file);
        }
        Ok(tail)
    }

    /// Evicts events until about `bytes` remain. Returns the bytes of new events that it has written meanwhile.
    fn thin(&mut self, bytes: u64) -> io::Result<u64> {
        self.tail = None;
        let files = self.blocks_by_file();
        let mut shares = Shares::default();
        let mut added = 0;
        for (_, blocks) in &files {
            self.visit(blocks, |frame| {
                for row in frame.rows() {
                    shares.count(&row);
                }
            })?;
            added += self.keep_up()?;
        }
        let tags = shares.divide(bytes);
        self.store.marks().track(&tags);
        let mut tail = None;
        for (number, blocks) in files {
            let (kept, has_evicted) = self.thin_blocks(&blocks, &mut shares)?;
            let size = self.sizes.get(&number).copied().unwrap_or(0);
            let kept_size: u64 = kept.iter().map(|block| block.len as u64).sum();
            if has_evicted || kept_size < size / 8 * 7 || size < self.file_bytes_max() / 4 {
                // After a crash, no event may be missing without its mark.
                self.save_marks()?;
                tail = self.write(tail, kept, true)?;
                self.delete(number);
            }
            added += self.keep_up()?;
        }
        Ok(added)
    }

    /// Writes new events during a long round, or ends the round if the disk is full.
    fn keep_up(&mut self) -> io::Result<u64> {
        if self.is_paused() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if let Some((at, _)) = &mut self.store.0.disk.lock().last_round {
            *at = self.store.0.clock.now();
        }
        self.write_unwritten()
    }

    /// Returns the remaining rows, and whether any were evicted.
    fn thin_blocks(&self, blocks: &[Arc<Block>], shares: &mut Shares) -> io::Result<(Vec<Block>, bool)> {
        let mut builder = Builder::new(self.store.0.retention.span_ms());
        let mut has_evicted = false;
        let clock = codec::clock_tag();
        self.visit(blocks, |frame| {
            let mut marks = self.store.marks();
            builder.cover(&frame.range);
            builder.note_evicted(frame.evicted);
            for row in frame.rows() {
                if shares.evicts(&row) && row.tag != clock {
                    let mark = Mark {
                        first: row.position.next().rounded_up(),
                        since_ms: row.at_ms.saturating_add(1),
                    };
                    marks.raise(row.tag, mark);
                    builder.note_evicted(mark);
                    has_evicted = true;
                } else {
                    builder.push(&row);
                }
            }
        })?;
        Ok((builder.finish(), has_evicted))
    }

    /// Reads the frames of blocks. Damaged blocks become gaps, and so do forbidden ones, which could never be thinned.
    fn visit(&self, blocks: &[Arc<Block>], mut visit: impl FnMut(&Frame<'_>)) -> io::Result<()> {
        for block in blocks {
            let bytes = match self.store.read_blocking(block) {
                Err(error) if is_lost(&error) || error.kind() == io::ErrorKind::PermissionDenied => Vec::new(),
                bytes => bytes?,
            };
            let Some(frames) = block.frames(&bytes) else {
                self.store.index().remove(block);
                continue;
            };
            for frame in &frames {
                visit(frame);
            }
        }
        Ok(())
    }
}

/// Adds the intact frames of a file to the index.
fn index_file(index: &mut Index, number: u64, bytes: &[u8]) {
    let mut start = 0;
    let mut damaged = 0_usize;
    while start < bytes.len() {
        if let Some(frame) = Frame::parse(&bytes[start..]) {
            let offset = start as u64;
            index.add(frame.to_block(Place::File { number, offset }), frame.bytes);
            start += frame.bytes.len();
        } else {
            start += 1;
            damaged += 1;
        }
    }
    if damaged > 0 {
        tracing::warn!(file = number, bytes = damaged, "skipped damaged bytes of the timeline");
    }
}
