@NullMarked
package dev.lockstep.colo.actor;

import org.jspecify.annotations.NullMarked;
