"""The commands of the tools in `zkv.lab`, such as `zkv sim` and `zkv bench`, and the experiments of the course."""
