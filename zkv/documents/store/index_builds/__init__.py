"""Creates, drops, renews and checks indexes while other clients write. Begin with `builds`."""
