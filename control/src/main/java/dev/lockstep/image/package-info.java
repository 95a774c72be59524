/// Opens images from the names and options that users write. [ImageSpec] is an image on a command
/// line, [Drivers] lists the available drivers, and [OpenImage] is the open image with its nodes.
///
/// Three parsers produce a [dev.lockstep.block.open.Options] tree:
///
/// - [ImageText] parses a FILE argument: a path, `file:PATH`, a URI such as `nbd://host/export` or
///   `null-co://`, `json:{...}`, or the dotted options of `--image-opts`.
/// - [KeyValues] parses `key=value,key.part=value`.
/// - [JsonOptions] converts JSON.
///
/// [FormatFacts] is an image's metadata.
@NullMarked
package dev.lockstep.image;

import org.jspecify.annotations.NullMarked;
