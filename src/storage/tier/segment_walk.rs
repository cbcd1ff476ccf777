//! Reads and checks the batches that an upload takes from a segment file.
//!
//! Damage before those batches is skipped. It may lie before the log start, where no scrub repairs it.

use core::ops::Range;

use super::{BucketError, SegmentSource};
use crate::io::{BLOCK_BYTES, round_down_to_block};
use crate::record::{Batch, BatchHeader, Batches, BatchesEnd, HEADER_BYTES};
use crate::types::Offset;

/// Bytes per read of the segment. Small reads keep commits on the same disk from waiting long.
const WINDOW_BYTES: u64 = 256 << 10;

type TakeBatch<'a> = dyn FnMut(&Batch<'_>) -> Result<(), BucketError> + 'a;

pub(super) struct SegmentWalk<'a> {
    file: &'a str,
    file_bytes: u64,
    wanted: Range<Offset>,
    /// The position and the lowest possible base offset of the next batch.
    position: u64,
    next: Offset,
    /// Base offset of the first batch that was taken.
    first: Option<Offset>,
    /// Once damage is skipped, the wanted offsets must have no gap: it could hide lost batches.
    has_skipped: bool,
}

impl<'a> SegmentWalk<'a> {
    pub(super) fn new(file: &'a str, file_bytes: u64, wanted: Range<Offset>) -> Self {
        let next = Offset::ZERO;
        Self { file, file_bytes, wanted, position: 0, next, first: None, has_skipped: false }
    }

    /// Passes each batch with wanted offsets to `take`.
    pub(super) fn run(
        mut self,
        source: &mut dyn SegmentSource,
        take: &mut TakeBatch<'_>,
    ) -> Result<(), BucketError> {
        while let Err(error) = self.read_on(source, take) {
            self.position = self.find_header(source).ok_or(error)?;
            // The base offset of the last batch may be damaged too.
            (self.next, self.has_skipped) = (Offset::ZERO, true);
        }
        if self.has_skipped && self.next < self.wanted.end { Err(self.damaged()) } else { Ok(()) }
    }

    fn read_on(
        &mut self,
        source: &mut dyn SegmentSource,
        take: &mut TakeBatch<'_>,
    ) -> Result<(), BucketError> {
        let (mut window, mut read) = (Vec::new(), self.position);
        while read < self.file_bytes {
            let end = match self.has_skipped && self.first.is_none() {
                true => self.block_end(read),
                false => self.file_bytes.min(read + WINDOW_BYTES),
            };
            let unreadable = |why| self.fault(&format!("cannot be read: {why}"));
            source.read(read..end, &mut window).map_err(unreadable)?;
            read = end;
            let mut batches = Batches::new(&window);
            for batch in batches.by_ref() {
                if !self.is_in_place(batch.header()) || !batch.checksum_holds() {
                    return Err(self.damaged());
                }
                self.position += batch.bytes().len() as u64;
                self.next = batch.header().next_offset();
                if self.next > self.wanted.start {
                    self.first.get_or_insert(batch.header().base_offset);
                    take(&batch)?;
                }
            }
            match batches.end() {
                Some(BatchesEnd::Exact) => {}
                Some(BatchesEnd::Partial { bytes_needed })
                    if self.position + bytes_needed as u64 <= self.file_bytes => {}
                _ => return Err(self.damaged()),
            }
            window.drain(..batches.position());
        }
        Ok(())
    }

    /// Checks the offsets, because the checksum does not cover the base offset.
    fn is_in_place(&self, header: &BatchHeader) -> bool {
        let base = header.base_offset;
        (self.next..self.wanted.end).contains(&base)
            && (base..self.wanted.end).contains(&header.last_offset())
            && header.last_offset().get() - self.first.unwrap_or(base).get() <= i64::from(u32::MAX)
            && (!self.has_skipped || base <= self.next.max(self.wanted.start))
    }

    /// The position of the next header after the damage, unless wanted offsets precede it.
    fn find_header(&self, source: &mut dyn SegmentSource) -> Option<u64> {
        let (mut window, mut read) = (Vec::new(), self.position + 1);
        while read < self.file_bytes && self.first.is_none() {
            let end = self.block_end(read);
            if source.read(read..end, &mut window).is_err() {
                window.clear();
            }
            read = end;
            for (position, bytes) in (end - window.len() as u64..).zip(window.windows(HEADER_BYTES))
            {
                if let Ok(header) = BatchHeader::decode(bytes)
                    && (Offset::ZERO..self.wanted.end).contains(&header.base_offset)
                    && position + header.total_bytes() as u64 <= self.file_bytes
                {
                    return (header.base_offset <= self.wanted.start).then_some(position);
                }
            }
            window.drain(..window.len().saturating_sub(HEADER_BYTES - 1));
        }
        None
    }

    /// Near damage the walk reads single blocks, so that an unreadable block hides no other.
    fn block_end(&self, position: u64) -> u64 {
        self.file_bytes.min(round_down_to_block(position) + BLOCK_BYTES as u64)
    }

    fn damaged(&self) -> BucketError {
        self.fault(&format!("is damaged at byte {}", self.position))
    }

    fn fault(&self, what: &str) -> BucketError {
        BucketError::LocalDamage(self.next.max(self.wanted.start), format!("{} {what}", self.file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{BatchBuilder, BatchOptions, NewRecord};
    use crate::types::Timestamp;

    /// A file's bytes, and the position of one that cannot be read.
    struct WornFile(Vec<u8>, Option<u64>);

    impl SegmentSource for WornFile {
        fn read(&mut self, range: Range<u64>, out: &mut Vec<u8>) -> Result<(), String> {
            out.extend(&self.0[range.start as usize..range.end as usize]);
            self.1.filter(|it| range.contains(it)).map_or(Ok(()), |_| Err("EIO".to_owned()))
        }

        fn snapshot(&mut self) -> Option<Vec<u8>> {
            None
        }
    }

    /// One batch for each offset.
    fn batches(offsets: Range<i64>) -> Vec<u8> {
        let mut bytes = Vec::new();
        for base_offset in offsets.map(Offset::new) {
            let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..Default::default() });
            let (timestamp, value) = (Timestamp::new(1), Some(&[7; 950][..]));
            builder.append(&NewRecord { timestamp, key: None, value, headers: &[] }).unwrap();
            builder.finish(&mut bytes).unwrap();
        }
        bytes
    }

    /// The batches of the offsets 15 to 19, or the offset at which damage is reported.
    fn taken(mut file: WornFile) -> Result<Vec<u8>, i64> {
        let walk = SegmentWalk::new("f", file.0.len() as u64, Offset::new(15)..Offset::new(20));
        let mut bytes = Vec::new();
        let result = walk.run(&mut file, &mut |batch| {
            bytes.extend(batch.bytes());
            Ok(())
        });
        match result {
            Err(BucketError::LocalDamage(offset, _)) => Err(offset.get()),
            other => Ok(other.map(|()| bytes).unwrap()),
        }
    }

    #[test]
    fn damage_fails_an_upload_only_in_the_wanted_batches() {
        let (intact, wanted, len) = (batches(3..20), batches(15..20), batches(0..1).len());
        for (damage_bytes, fill) in [(512, 0), (512, 0xa5), (5000, 0xff)] {
            for end in (damage_bytes..intact.len()).filter(|it| it % (len / 4) == 0) {
                let (mut bytes, start) = (intact.clone(), end - damage_bytes);
                bytes[start..end].fill(fill);
                let first = (0..end).find(|at| bytes[*at] != intact[*at]).unwrap();
                let expected = match bytes.ends_with(&wanted) {
                    true => Ok(wanted.clone()),
                    false => Err(15.max(3 + (first / len) as i64)),
                };
                assert!(taken(WornFile(bytes, None)) == expected, "{fill} in {start}..{end}");
            }
        }
    }

    #[test]
    fn an_unreadable_block_fails_an_upload_only_in_the_wanted_batches() {
        assert!(taken(WornFile(batches(3..20), Some(5000))) == Ok(batches(15..20)));
        assert_eq!(taken(WornFile(batches(3..20), Some(13_000))), Err(15));
    }

    #[test]
    fn after_damage_each_wanted_offset_must_be_found() {
        for (before, after) in [(9..10, 16..20), (9..10, 0..0), (15..16, 18..20), (15..19, 0..0)] {
            let missing = before.end.max(15);
            let bytes = [vec![0xff; 100], batches(before), batches(after)].concat();
            assert_eq!(taken(WornFile(bytes, None)), Err(missing));
        }
    }

    #[test]
    fn a_raised_base_offset_before_the_wanted_batches_is_skipped() {
        let bytes = [batches(3..6), batches(14..15), batches(7..20)].concat();
        assert!(taken(WornFile(bytes, None)) == Ok(batches(15..20)));
    }
}
