"""The commands of the tools in `zkv.lab`, such as `zkv sim` and `zkv bench`, and the experiments of the course.

Each module has the options and the output of the command in its name, and `zkv.lab` does the work.
"""
