/// The hosts and volumes of a cluster, as etcd stores them.
///
/// A [Catalog] is an immutable snapshot. [CatalogStore] follows etcd, and changes the catalog only by a transaction
/// that fails if anything in it has changed since the snapshot.
@NullMarked
package dev.lockstep.cluster.catalog;

import org.jspecify.annotations.NullMarked;
