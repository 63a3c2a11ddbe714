"""What the connections of all protocols share: their number, their memory, their turns and their end."""
