@NullMarked
package dev.lockstep.cluster.guest.libvirt;

import org.jspecify.annotations.NullMarked;
