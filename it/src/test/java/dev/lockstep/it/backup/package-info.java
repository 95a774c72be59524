/// Tests of backups, from a server and from a cluster.
@NullMarked
package dev.lockstep.it.backup;

import org.jspecify.annotations.NullMarked;
