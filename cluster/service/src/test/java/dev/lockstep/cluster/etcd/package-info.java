@NullMarked
package dev.lockstep.cluster.etcd;

import org.jspecify.annotations.NullMarked;
