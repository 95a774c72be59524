/// `lockstep img`: creates, inspects, checks, converts and compares images, with qemu-img's options,
/// output, JSON and exit statuses.
///
/// [ImgCommand] has one class for each subcommand. [ImageArguments] specifies an image and [Images]
/// opens it. [JsonOutput] and [TextOutput] format output as qemu-img does. [PercentProgress]
/// reports progress, and [Interruption] cleans up after Ctrl-C. [NewTarget] creates or replaces the image that a copy
/// writes, also for `lockstep copy`.
///
/// `info` reads only the header, so it works on an image with a missing backing file or corrupt tables.
/// The other subcommands open the disk.
@NullMarked
package dev.lockstep.cli.img;

import org.jspecify.annotations.NullMarked;
