/// Moves, snapshots, merges and pulls of served disks, as sequences of monitor commands that the server runs itself.
@NullMarked
package dev.lockstep.control.disk;

import org.jspecify.annotations.NullMarked;
