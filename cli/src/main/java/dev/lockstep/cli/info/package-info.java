/// `lockstep info`: describes a server's exports, with nbdinfo's options and output.
@NullMarked
package dev.lockstep.cli.info;

import org.jspecify.annotations.NullMarked;
