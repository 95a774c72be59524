/// Tests of the secondary: its devices under concurrent histories, and its runtime under a scripted primary.
@NullMarked
package dev.lockstep.colo.secondary;

import org.jspecify.annotations.NullMarked;
