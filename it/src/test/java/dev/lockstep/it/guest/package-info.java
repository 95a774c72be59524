/// Tests of a cluster's guests and root helper, and of the guides that need hosts with libvirt.
@NullMarked
package dev.lockstep.it.guest;

import org.jspecify.annotations.NullMarked;
