/// Tests of the schedule of scrubs.
@NullMarked
package dev.lockstep.scrub;

import org.jspecify.annotations.NullMarked;
