@NullMarked
package dev.lockstep.cluster.guest;

import org.jspecify.annotations.NullMarked;
