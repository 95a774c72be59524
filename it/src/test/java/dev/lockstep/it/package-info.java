/// The fixtures that the system tests share. The tests are in one sub-package for each subject.
///
/// [Lockstep] runs the program through its launcher, and [Peer] runs third-party programs. A missing peer fails the
/// test with the package to install. [Link] is a network link that can be cut. [History] records a guest's writes
/// and checks a disk against them.
@NullMarked
package dev.lockstep.it;

import org.jspecify.annotations.NullMarked;
