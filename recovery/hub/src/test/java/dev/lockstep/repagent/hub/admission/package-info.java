/// Crash consistency tests of the hub.
@NullMarked
package dev.lockstep.repagent.hub.admission;

import org.jspecify.annotations.NullMarked;
