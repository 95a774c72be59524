/// Tests of disks on Ceph, GlusterFS, NFS and web servers, and on storage that fails or hangs.
@NullMarked
package dev.lockstep.it.storage;

import org.jspecify.annotations.NullMarked;
