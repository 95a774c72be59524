/// The members of etcd: their health, and adding and removing them.
@NullMarked
package dev.lockstep.cluster.etcd;

import org.jspecify.annotations.NullMarked;
