import Planning
import Workloads

/// Gives the plan executor access to the project files of a command.
package protocol ProjectSource: AnyObject {
    /// Returns the command's intent. Called for the first plan, and again after each `planAgain`.
    func intent() throws -> Intent

    func perform(_ operation: ProjectOperation, _ outcomes: inout WorkloadOutcomes) throws

    /// The files that `writeFiles` would put into a volume, which is given as `NAMESPACE/NAME`.
    func generatedFiles(of volume: String) throws -> [EmbeddedFile]

    /// Returns the path from which the content of `path` can currently be read. The two differ for received files that aren't
    /// installed yet.
    func location(of path: String) -> String
}
