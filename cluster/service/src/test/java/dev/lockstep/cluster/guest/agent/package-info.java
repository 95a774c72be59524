@NullMarked
package dev.lockstep.cluster.guest.agent;

import org.jspecify.annotations.NullMarked;
