/// Checks each cell of the tables in `docs/design/stored-states.md` against running nodes.
@NullMarked
package dev.lockstep.colo.cells;

import org.jspecify.annotations.NullMarked;
