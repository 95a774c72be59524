@NullMarked
package dev.lockstep.cluster.mount;

import org.jspecify.annotations.NullMarked;
