/// The hub, crashed at every moment.
@NullMarked
package dev.lockstep.repagent.hub;

import org.jspecify.annotations.NullMarked;
