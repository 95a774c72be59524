/// The back end of vhost-user-blk: a virtio block device whose rings and buffers are in memory that a front end, such
/// as QEMU or libblkio, shares with this process.
///
/// One thread reads the front end's messages ([FrontEnd]), and one thread serves each started queue ([QueueWorker]).
/// Only a queue's thread and the kernel touch guest memory. A request that must wait goes to a virtual thread, with a
/// copy of the data. A message pauses the queues that it affects, so they need no locks. Their requests stay in flight
/// meanwhile, unless the message stops the queue or sets it up again.
///
/// The guest is not trusted. Each descriptor is read once, and each write is copied before the disk sees it, unless the
/// disk is a plain file.
///
/// The front end keeps the [InflightArea] while this process restarts. That area lets the next process repeat the
/// unfinished requests, and find out whether acknowledged writes were lost ([GuestDisk]).
@NullMarked
package dev.lockstep.export.vhost;

import org.jspecify.annotations.NullMarked;
