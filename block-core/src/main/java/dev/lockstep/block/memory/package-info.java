/// A disk in memory.
///
/// [dev.lockstep.block.memory.MemoryDevice] is sparse. It allocates a 64 KiB chunk at the first write to it, and
/// frees a chunk that is entirely discarded or zeroed with unmap. It never blocks, so an event loop can run all its
/// requests. It serves as a scratch disk, as a medium for benchmarks and as a test double.
/// [dev.lockstep.block.filter.fault] adds errors, delays and crashes.
@NullMarked
package dev.lockstep.block.memory;

import org.jspecify.annotations.NullMarked;
