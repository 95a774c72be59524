/// `lockstep disk`, which starts and follows the operations of a server on its disks.
@NullMarked
package dev.lockstep.cli.disk;

import org.jspecify.annotations.NullMarked;
