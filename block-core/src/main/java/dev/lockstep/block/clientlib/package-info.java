/// Disks in a storage system that is reached through its own client library.
///
/// - [NativeLibrary] finds the library when its first disk is opened, and says which package it is
///   in where the machine has none.
/// - [LibraryDisk] is what such a library can do with an open disk: one class a system, a few calls
///   long.
/// - [LibraryDevice] makes a block device of it.
///
/// **Threads.** Requests are begun with the library's asynchronous calls, which return at once, and
/// the virtual thread that asked parks until the library calls back ([Answer]): a quarter to twice
/// as many small reads a second as when threads of a pool wait in its blocking calls. What is rare
/// does that. A small request that comes alone is awaited by the event loop ([LoneRequests]).
@NullMarked
package dev.lockstep.block.clientlib;

import org.jspecify.annotations.NullMarked;
