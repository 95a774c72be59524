@NullMarked
package dev.lockstep.colo.replication;

import org.jspecify.annotations.NullMarked;
