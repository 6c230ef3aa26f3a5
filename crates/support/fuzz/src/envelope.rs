//! Repairs the envelope around a mutated payload.

/// Length of the header: magic, kind, schema, flags, length, checksum.
const HEADER_LEN: usize = 12;

/// Puts the payload of `damaged` into an envelope like that of `valid`, with correct length and checksum.
///
/// This is a separate implementation of the format, so that a mistake in the tested code does not change the test as
/// well.
pub fn fix_envelope(valid: &[u8], damaged: &[u8]) -> Vec<u8> {
    let payload = damaged.get(HEADER_LEN..).unwrap_or(damaged);
    let len = u32::try_from(payload.len()).expect("tests use short payloads");
    let mut sealed = [&valid[..4], &len.to_le_bytes()].concat();
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&sealed);
    checksum.update(payload);
    sealed.extend(checksum.finalize().to_le_bytes());
    sealed.extend(payload);
    sealed
}
