package dev.lockstep.block.qcow2.layout;

import java.nio.ByteBuffer;

/// The writes that replace a header atomically. The part beyond the first sector is written first, then
/// the first sector, each durably. The old header's remaining part can then be cleared.
///
/// Extensions that do not fit into the first sector are moved by increasing `header_length`. Until the
/// stale part is cleared, it may look like unknown fields.
///
/// The update is atomic if the first cluster has room for both headers. A 4 KiB cluster always holds
/// two backing file names, and a 1 KiB cluster holds two of 400 bytes.
///
/// @param beyondAt the offset of the part beyond the first sector
/// @param beyond that part, or empty
/// @param firstSector the first sector
/// @param stale the range that only the old header used
public record HeaderRewrite(int beyondAt, ByteBuffer beyond, ByteBuffer firstSector, HeaderSpace stale) {}
