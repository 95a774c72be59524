/// Tests of intact and damaged state files.
@NullMarked
package dev.lockstep.colo.store;

import org.jspecify.annotations.NullMarked;
