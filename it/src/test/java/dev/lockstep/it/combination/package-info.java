/// The test that data stays right in every combination of format, storage, stack, operation and ending.
///
/// [Generator] chooses each [Case] from the values of the [Dimension]s, within the [Rule]s. [Scenario] runs a case: it
/// creates [Images] on a [Drive], starts a [Stack], and applies an [Operation] and an [Ending]. Each [Guest] records
/// its requests in a [Model], with which every view is compared.
///
/// A new constant of [Operation], [Ending] or [Stack.Kind] is combined with all other values automatically.
@NullMarked
package dev.lockstep.it.combination;

import org.jspecify.annotations.NullMarked;
