/// The `copy-on-read` driver, which copies data that is read from a backing image into the top image.
/// docs/filters.md lists its options.
@NullMarked
package dev.lockstep.block.filter.copyonread;

import org.jspecify.annotations.NullMarked;
