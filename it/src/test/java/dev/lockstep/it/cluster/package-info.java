/// Tests of a cluster's hosts, catalog, etcd and keys, and the clusters on which other packages test.
@NullMarked
package dev.lockstep.it.cluster;

import org.jspecify.annotations.NullMarked;
