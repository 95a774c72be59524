/// The copy engine: parallel, sparse copies and comparisons of devices.
///
/// - [dev.lockstep.block.copy.DeviceCopy] copies between two gates.
/// - [dev.lockstep.block.copy.Comparison] finds the first difference between two gates.
/// - [dev.lockstep.block.copy.ZeroSearch] finds the first nonzero byte.
/// - [dev.lockstep.block.copy.StreamCopy] copies sequentially to or from a pipe.
///
/// `ChunkIterator` splits the source into chunks by its extents: long ranges of zeroes, and data in request-sized
/// pieces.
/// Workers reuse their buffers, so memory use is the number of requests in flight times their size, for any disk.
/// `QueueDepths` and `Workers` choose the queue depth and the number of threads. Zero blocks within data become
/// zero requests.
///
/// The first error ends a copy: it starts no more requests and waits for those in flight. The target's content is
/// then undefined.
@NullMarked
package dev.lockstep.block.copy;

import org.jspecify.annotations.NullMarked;
