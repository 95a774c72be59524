/// Compression of clusters, and a cache of decompressed clusters. Independent of tables and refcounts.
///
/// A [ClusterCodec] processes one cluster at a time, with raw deflate ("zlib" in qcow2.txt) or zstd.
/// The specification gives no window size, but QEMU declares 4 KiB. QEMU reads larger windows only
/// because it inflates a cluster in one call, and other readers may not. Lockstep therefore writes with
/// a 4 KiB window, using libz. Without libz it resets the JDK's `Deflater` every 4 KiB, which loses
/// about 10 % of the savings.
///
/// Decompression stops when a cluster is full, uses a fixed amount of memory, and fails with `CORRUPT`
/// if the data is too short. Bytes after the compressed data are ignored, because an entry records its
/// size only in sectors.
///
/// Native codec states are pooled per process, with up to one idle state per core; thread-local states
/// would not suit virtual threads. Compression occupies the carrier thread, about 2 ms for deflating 64
/// KiB. Libraries are loaded on first use, and zstd's is then unpacked to the temporary directory.
@NullMarked
package dev.lockstep.block.qcow2.codec;

import org.jspecify.annotations.NullMarked;
