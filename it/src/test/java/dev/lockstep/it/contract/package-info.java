/// The contract that every kind of redundancy keeps when one copy is damaged.
///
/// [Cell] spans the matrix, [Scenario] runs and judges one cell on a [Redundancy], and [Limit] lists the cells that
/// cannot hold. [RedundancyContractIT] runs them in the process of [ContractRunner].
@NullMarked
package dev.lockstep.it.contract;

import org.jspecify.annotations.NullMarked;
