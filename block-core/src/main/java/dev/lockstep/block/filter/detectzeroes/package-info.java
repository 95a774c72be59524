/// The filter behind `detect-zeroes=on` and `unmap`, which turns all-zero writes into zero requests. These are fast
/// and, with `unmap`, take no space. It is off by default because it inspects every write.
@NullMarked
package dev.lockstep.block.filter.detectzeroes;

import org.jspecify.annotations.NullMarked;
