@NullMarked
package dev.lockstep.export.vhost;

import org.jspecify.annotations.NullMarked;
