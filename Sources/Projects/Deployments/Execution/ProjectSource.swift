import Planning
import Workloads

/// The files of a command, as the executor needs them.
package protocol ProjectSource: AnyObject {
    /// Called for the first plan, and again after each `planAgain`.
    func intent() throws -> Intent

    func perform(_ operation: ProjectOperation, _ outcomes: inout ManagedOutcomes) throws

    /// The files that `writeFiles` would put into a volume, which is given as `NAMESPACE/NAME`.
    func generatedFiles(of volume: String) throws -> [CarriedFile]

    /// The place at which a path's content can be read now. It differs for sent files that aren't installed yet.
    func location(of path: String) -> String
}
