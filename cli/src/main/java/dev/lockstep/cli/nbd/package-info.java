/// `lockstep nbd`: serves one disk, with qemu-nbd's options. Each group of options is a class.
@NullMarked
package dev.lockstep.cli.nbd;

import org.jspecify.annotations.NullMarked;
