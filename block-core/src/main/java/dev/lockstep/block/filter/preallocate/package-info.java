/// The `preallocate` driver, which allocates a growing file in large steps. It belongs between a format such as
/// qcow2 and its file, on file systems where extending a file is expensive.
///
/// The extra space reads as zeroes and is hidden from the format. If the file system is too full, only the
/// requested size is allocated. Closing truncates the extra space. After a kill it remains, harmlessly, until the
/// image is next closed. docs/filters.md lists the options.
@NullMarked
package dev.lockstep.block.filter.preallocate;

import org.jspecify.annotations.NullMarked;
