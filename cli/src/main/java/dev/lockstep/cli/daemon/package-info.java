/// `lockstep daemon`: the storage daemon, with qemu-storage-daemon's options.
@NullMarked
package dev.lockstep.cli.daemon;

import org.jspecify.annotations.NullMarked;
