/// Tests of the primary: the write policy under faults, and resync while a guest is running.
@NullMarked
package dev.lockstep.colo.primary;

import org.jspecify.annotations.NullMarked;
