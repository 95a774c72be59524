/// Tests of manually controlled replication.
@NullMarked
package dev.lockstep.block.replication;

import org.jspecify.annotations.NullMarked;
