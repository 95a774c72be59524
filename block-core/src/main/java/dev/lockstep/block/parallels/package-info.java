/// The Parallels image format, in both versions: a header, a table of 32-bit entries directly after it,
/// and the blocks. Entries count sectors in the older version and blocks in the newer one.
@NullMarked
package dev.lockstep.block.parallels;

import org.jspecify.annotations.NullMarked;
