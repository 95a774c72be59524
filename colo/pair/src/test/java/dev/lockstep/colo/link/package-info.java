/// Tests of the links between hosts.
@NullMarked
package dev.lockstep.colo.link;

import org.jspecify.annotations.NullMarked;
